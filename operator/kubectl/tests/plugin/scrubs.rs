//! The verb `scrub`, and the scrubs in `status`.

use std::time::Duration;

use serde_json::json;
use standby_kubectl::document::StatusDocument;
use standby_kubectl::render::Render;

use crate::fixtures::{healthy, now, typed};
use crate::server::Server;
use crate::verbs::run;

#[tokio::test(start_paused = true)]
async fn scrub_outlasts_the_usual_timeout_and_fails_on_a_finding() {
    for (outcome, reason, exit_code) in [
        ("Done", "3 of 3 copies are intact", 0),
        ("Refused", "found damage on db-2 (tables/7)", 4),
    ] {
        let server = Server::with(&[healthy()]);
        let operator = async {
            tokio::time::sleep(Duration::from_secs(70)).await;
            let value = &server.patches()[0].body["metadata"]["annotations"]["standby.dev/scrub"];
            let row = json!({"order": "scrub", "value": value, "outcome": outcome,
                             "reason": reason, "time": "2026-11-21T09:00:00Z"});
            server.with_state(|state| state.script = [json!({"status": {"orders": [row]}})].into());
        };
        let (result, ()) = tokio::join!(run(&server, "scrub db --wait"), operator);
        let (printed, code) = result.expect("an outcome");
        assert!(printed.contains(reason), "{printed}");
        assert_eq!(code, exit_code);
    }
}

#[test]
fn status_shows_progress_and_findings() {
    let mut cluster = healthy();
    cluster["status"]["scrubs"] = json!([{
        "name": "db-2", "progressPercent": 40, "damaged": true,
        "lastDamageTime": "2026-11-21T02:00:00Z", "findings": ["tables/7: bad checksum"],
    }]);
    let text = StatusDocument::new(&typed(&cluster), None).render(now());
    let words = text.split_whitespace().collect::<Vec<_>>().join(" ");
    assert!(
        words.contains("db-2 40% never yes 10h ago tables/7: bad checksum"),
        "{text}"
    );
}
