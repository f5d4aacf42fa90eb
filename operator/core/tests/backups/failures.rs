//! What the user reads when the archiver fails.

use serde_json::json;
use standby_api::OrderOutcome;
use standby_api::backup::ANNOTATION_BACKUP;
use standby_operator_core::model::ArchiveReport;

use super::{World, store};
use crate::support::healthy_view;

const NO_BUCKET: &str = "cannot list s3://backups/standby/shop/db/, because the bucket does not exist: \
    Generic S3 error: Error performing list request: Error performing GET http://s3/backups?list-type=2 \
    in 3.1ms - Server returned non-2xx status code: 404 Not Found: <?xml version=\"1.0\"?>\n<Error>\
    <Code>NoSuchBucket</Code><Message>The specified bucket does not exist</Message>\
    <RequestId>17F3</RequestId></Error>";

/// A cluster whose archiver has failed from the start.
fn failing(reason: &str, message: &str) -> World {
    let mut store = store();
    store["encryptionSecret"] = json!({"name": "keys"});
    let mut world = World::new(json!({"backup": {"store": store}}), Some(healthy_view()));
    world.pass();
    world.report = Some(ArchiveReport {
        failure: Some((reason.into(), message.into())),
        ..ArchiveReport::default()
    });
    world.pass();
    world
}

#[test]
fn a_mistyped_bucket_is_in_the_headline_without_the_xml() {
    let status = failing("BucketNotFound", NO_BUCKET).status;
    assert_eq!(status.phase.unwrap(), "Backups are failing: BucketNotFound");
    assert_eq!(
        status.why.unwrap(),
        "cannot list s3://backups/standby/shop/db/, because the bucket does not exist: NoSuchBucket: \
         The specified bucket does not exist; create it, or correct spec.backup.store.url"
    );
}

#[test]
fn a_missing_key_is_named_by_its_field_and_its_secret() {
    let message = "--encryption-dir: it needs one key, or a file \"current\" with the name of one of its keys []";
    assert_eq!(
        failing("InvalidConfiguration", message).condition("BackedUp"),
        "False InvalidConfiguration: spec.backup.store.encryptionSecret (Secret keys): it does not \
         exist, or holds no key"
    );
}

#[test]
fn missing_credentials_are_called_missing() {
    let condition = |keys: &str| {
        let message = format!(
            "the credentials lack AWS_ACCESS_KEY_ID; they have {keys}. Give it in the credentials Secret, \
             in --credentials-dir or in the environment, or use workload identity"
        );
        failing("InvalidConfiguration", &message).condition("BackedUp")
    };
    let missing = condition("[]");
    let start = "False InvalidConfiguration: spec.backup.store.credentialsSecret (Secret ";
    assert!(missing.starts_with(start), "{missing}");
    assert!(
        missing.ends_with("): it does not exist, or holds no key"),
        "{missing}"
    );
    let incomplete = condition(r#"["user"]"#);
    assert!(
        incomplete.contains("lack AWS_ACCESS_KEY_ID"),
        "{incomplete}"
    );
}

#[test]
fn a_requested_backup_is_refused_unless_the_failure_may_pass() {
    for (reason, outcome) in [
        ("BucketNotFound", OrderOutcome::Refused),
        ("InvalidConfiguration", OrderOutcome::Refused),
        ("StoreUnreachable", OrderOutcome::Accepted),
    ] {
        let mut world = failing(reason, NO_BUCKET);
        world.annotate(ANNOTATION_BACKUP, "now");
        world.pass();
        world.pass_after(100);
        assert_eq!(world.status.orders[0].outcome, OrderOutcome::Accepted);
        world.pass_after(25);
        let row = &world.status.orders[0];
        assert_eq!(row.outcome, outcome, "{reason}");
        assert!(row.reason.contains("NoSuchBucket") && !row.reason.contains('<'));
    }
}

#[test]
fn a_backup_that_is_requested_with_the_correction_waits_for_the_new_archiver() {
    let mut world = failing("BucketNotFound", NO_BUCKET);
    world.resource.spec.backup.as_mut().unwrap().store.url = "s3://right".into();
    world.annotate(ANNOTATION_BACKUP, "now");
    world.pass();
    assert_eq!(world.status.orders[0].outcome, OrderOutcome::Accepted);
}
