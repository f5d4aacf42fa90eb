//! The verb `cutover`.

use std::future::pending;
use std::time::Duration;

use serde_json::{Value, json};
use standby_api::migration::CutoverStep::{Abort, Check, Finish, Freeze};
use standby_api::migration::{ANNOTATION_CUTOVER, CutoverRequest, CutoverStep};
use standby_kubectl::cli::Cutover;
use standby_kubectl::cutover::{CutoverDocument, perform};
use standby_kubectl::error::Result;
use standby_kubectl::output::ProgressLine;
use tokio::time::sleep;

use crate::fixtures::healthy;
use crate::server::{Server, merge};
use crate::verbs::{error, run};

/// A step, its outcome, and the mirror's phase afterward.
type Answer = (CutoverStep, &'static str, &'static str);

const SUCCESS: [Answer; 4] = [
    (Check, "Done", "Following"),
    (Freeze, "Done", "Frozen"),
    (Finish, "Done", "Finished"),
    (Abort, "Done", "Following"),
];

fn request(object: &Value) -> CutoverRequest {
    let value = object["metadata"]["annotations"][ANNOTATION_CUTOVER].as_str();
    value.and_then(CutoverRequest::parse).expect("a request")
}

/// A following cluster whose steps succeed, apart from `exceptions`.
fn following(exceptions: &'static [Answer]) -> Server {
    let mut cluster = healthy();
    let patch = json!({
        "metadata": {"uid": "c0ffee"},
        "spec": {"bootstrap": {"etcd": {"endpoints": ["http://etcd:2379"], "follow": true}}},
        "status": {"mirror": {"phase": "Following", "sourceRevision": 9, "revision": 7, "lagMs": 40}},
    });
    merge(&mut cluster, &patch);
    let operator = move |cluster: &mut Value| {
        let (request, mut answers) = (request(cluster), exceptions.iter().chain(&SUCCESS));
        let (_, outcome, phase) = answers.find(|it| it.0 == request.step).expect("an answer");
        cluster["status"]["mirror"]["phase"] = json!(phase);
        cluster["status"]["orders"] = json!([{
            "order": "cutover", "value": request.to_string(), "outcome": outcome,
            "reason": format!("{} is {outcome}", request.step), "time": "2026-11-21T09:00:00Z",
        }]);
    };
    let server = Server::with(&[cluster]);
    server.with_state(|state| state.on_patch = Some(Box::new(operator)));
    server
}

fn steps(server: &Server) -> Vec<CutoverStep> {
    server
        .patches()
        .iter()
        .map(|it| request(&it.body).step)
        .collect()
}

/// A user who gives `answers`, and presses Ctrl-C after a minute.
async fn interact(server: &Server, answers: &[bool]) -> Result<CutoverDocument> {
    let args = Cutover {
        cluster: None,
        dry_run: false,
        freeze_only: false,
        abort: false,
        yes: false,
        timeout: Duration::from_mins(10),
    };
    let mut answers = answers.iter();
    let confirm = async |_: &str| match answers.next() {
        Some(answer) => *answer,
        None => pending().await,
    };
    let (progress, interrupt) = (ProgressLine::new(false), sleep(Duration::from_mins(1)));
    Box::pin(perform(
        &server.client(),
        &args,
        progress,
        confirm,
        interrupt,
    ))
    .await
}

#[tokio::test(start_paused = true)]
async fn source_is_frozen_only_after_a_yes_and_thawed_after_a_no_or_an_interrupt() {
    for (answers, expected) in [
        (&[][..], &[Check][..]),
        (&[false], &[Check]),
        (&[true], &[Check, Freeze, Abort]),
        (&[true, false], &[Check, Freeze, Abort]),
        (&[true, true], &[Check, Freeze, Finish]),
    ] {
        let server = following(&[]);
        let result = interact(&server, answers).await;
        assert_eq!(steps(&server), expected);
        assert_eq!(result.is_ok(), answers == [true, true]);
    }
}

#[tokio::test(start_paused = true)]
async fn script_continues_its_freeze_and_a_dry_run_does_not_disturb_it() {
    let server = following(&[]);
    let (status, _) = run(&server, "status").await.unwrap();
    assert!(status.contains("2 revisions and 40 ms behind"), "{status}");
    run(&server, "cutover --dry-run").await.unwrap();
    run(&server, "cutover --freeze-only --yes").await.unwrap();
    assert_eq!(error(&server, "cutover --dry-run").await.exit_code(), 4);
    for _ in 0..2 {
        let (printed, _) = run(&server, "cutover --yes -o json").await.unwrap();
        assert!(printed.contains(r#""phase": "Finished""#), "{printed}");
    }
    assert_eq!(steps(&server), [Check, Freeze, Finish]);
    let token = |index: usize| request(&server.patches()[index].body).token;
    assert_eq!(token(1), token(2));
}

#[tokio::test(start_paused = true)]
async fn failed_step_is_aborted_and_keeps_its_cause() {
    let server = following(&[(Finish, "Refused", "Thawing")]);
    let error = error(&server, "cutover --yes").await;
    assert_eq!(error.to_string(), "refused: finish is Refused");
    assert!(error.hint().unwrap().contains("left no alarm"));
    assert_eq!(steps(&server), [Finish, Abort]);
}

#[tokio::test(start_paused = true)]
async fn unconfirmed_abort_prints_the_command_that_thaws_the_source() {
    let server = following(&[
        (Finish, "Accepted", "Frozen"),
        (Abort, "Accepted", "Frozen"),
    ]);
    for line in ["cutover --yes --timeout 1s", "cutover --abort"] {
        let error = error(&server, line).await;
        let command = "etcdctl --endpoints='http://etcd:2379' alarm disarm";
        assert!(error.hint().unwrap().ends_with(command));
        assert_eq!(error.exit_code(), 5);
    }
}

#[tokio::test(start_paused = true)]
async fn abort_that_comes_too_late_never_suggests_a_thaw() {
    let server = following(&[
        (Finish, "Accepted", "Frozen"),
        (Abort, "Refused", "Finished"),
    ]);
    let (printed, _) = run(&server, "cutover --yes --timeout 1s").await.unwrap();
    assert!(printed.contains("The cluster accepts writes"), "{printed}");
    assert_eq!(error(&server, "cutover --abort").await.hint(), None);
}

#[tokio::test]
async fn cluster_that_follows_nothing_is_refused() {
    let server = Server::with(&[healthy()]);
    let error = error(&server, "cutover --yes").await.to_string();
    assert!(error.contains("spec.bootstrap.etcd.follow"), "{error}");
    assert_eq!(steps(&server), []);
}
