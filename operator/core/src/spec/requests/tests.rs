use std::collections::BTreeMap;

use standby_api::names;
use standby_core::{Epoch, Index};

use super::Requests;

fn read(annotation: &str, value: &str) -> Requests {
    Requests::read(&BTreeMap::from([(annotation.to_owned(), value.to_owned())]))
}

fn error_text(annotation: &str, value: &str) -> String {
    let requests = read(annotation, value);
    assert_eq!(requests.given.len(), 1);
    let error = requests.given[0].error.as_ref();
    error.map_or_default(ToString::to_string)
}

#[test]
fn a_switchover_names_a_pod_and_an_epoch() {
    let request = read(names::ANNOTATION_SWITCHOVER, " db-2@17 ").switchover;
    let request = request.expect("a valid request");
    assert_eq!((request.node.as_str(), request.epoch), ("db-2", Epoch(17)));
    for malformed in ["db-2", "@17", "db-2@", "db-2@x", "db-2@-1"] {
        let text = error_text(names::ANNOTATION_SWITCHOVER, malformed);
        assert!(text.contains("<pod>@<epoch>"), "{malformed}: {text}");
        assert_eq!(
            read(names::ANNOTATION_SWITCHOVER, malformed).switchover,
            None
        );
    }
}

#[test]
fn a_data_loss_approval_requires_every_field() {
    let text =
        r#"{"cluster":"shop/db","epoch":7,"node":"db-3","losesUpTo":120,"by":"a","why":"b"}"#;
    let approval = read(names::ANNOTATION_ACCEPT_DATA_LOSS, text).accept_data_loss;
    let approval = approval.expect("a valid request");
    assert_eq!((approval.up_to(), approval.epoch), (Index(120), 7));
    let missing = r#"{"cluster":"shop/db","epoch":7,"node":"db-3","by":"a","why":"b"}"#;
    let text = error_text(names::ANNOTATION_ACCEPT_DATA_LOSS, missing);
    assert!(text.contains("losesUpTo"), "{text}");
    let empty_reason =
        r#"{"cluster":"shop/db","epoch":7,"node":"db-3","losesUpTo":1,"by":"a","why":""}"#;
    assert_eq!(
        error_text(names::ANNOTATION_ACCEPT_DATA_LOSS, empty_reason),
        "why must have between 1 and 1000 characters"
    );
}

#[test]
fn a_recovery_approval_rejects_a_node_field() {
    let good = r#"{"cluster":"shop/db","epoch":7,"by":"a","why":"b"}"#;
    assert!(
        read(names::ANNOTATION_ACCEPT_RECOVERY, good)
            .accept_recovery
            .is_some()
    );
    let extra_fields = r#"{"cluster":"shop/db","epoch":7,"node":"db-3","by":"a","why":"b"}"#;
    assert!(error_text(names::ANNOTATION_ACCEPT_RECOVERY, extra_fields).contains("unknown field"));
}

#[test]
fn fence_and_restart_take_lists_of_pods() {
    let requests = read(names::ANNOTATION_FENCE, "db-1, db-3,");
    assert!(requests.fences("db-1") && requests.fences("db-3") && !requests.fences("db-2"));
    let requests = read(names::ANNOTATION_RESTART, "db-1@u-1,db-2@u-2");
    assert!(requests.restarts("db-1", "u-1") && !requests.restarts("db-1", "u-2"));
    assert!(error_text(names::ANNOTATION_RESTART, "db-1").contains("\"db-1\" is not"));
}

#[test]
fn only_the_value_true_pauses_a_cluster() {
    assert!(read(names::ANNOTATION_PAUSED, "true").paused);
    assert!(!read(names::ANNOTATION_PAUSED, "false").paused);
    let requests = read(names::ANNOTATION_PAUSED, "yes");
    assert!(!requests.paused && requests.given[0].error.is_some());
    assert!(read(names::ANNOTATION_PAUSED, "").given.is_empty());
}

#[test]
fn an_unknown_request_error_lists_the_valid_ones() {
    let requests = read("standby.dev/switch-over", "db-2@17");
    assert_eq!(requests.given[0].name, "switch-over");
    let text = error_text("standby.dev/switch-over", "db-2@17");
    assert!(
        text.contains("unknown request") && text.contains("switchover"),
        "{text}"
    );
    assert!(read("shop.example/fence", "db-1").given.is_empty());
}

#[test]
fn the_expiry_of_a_scratch_copy_is_no_request() {
    let requests = read("standby.dev/expires-at", "2026-12-01T09:30:00Z");
    assert_eq!(requests.given.len(), 0);
}
