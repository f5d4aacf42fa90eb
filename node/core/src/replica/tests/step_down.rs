//! V8: a primary steps down before another takes over.

use super::*;

#[test]
fn v8_stepped_down_primary_refuses_writes_and_reads() {
    let mut node = leasing_primary();
    node.step(Input::Read(ReadTicket(1)));
    assert_eq!(
        node.step(Input::StepDown(Epoch(2))),
        [
            Output::ReadRefused(ReadTicket(1)),
            Output::Role(RoleKind::SteppedDown),
        ]
    );
    assert!(
        node.replica
            .propose(node.now, vec![Bytes::from_static(b"w")])
            .is_err()
    );
    assert_eq!(node.replica.read_lease(), Micros(0));
}

#[test]
fn v8_writes_accepted_before_step_down_still_commit() {
    let mut node = serving_primary();
    node.propose("w");
    node.durable(2, 3);
    node.step(Input::StepDown(Epoch(2)));
    assert!(!node.replica.status(node.now).drained);
    node.acked(1, 2, 3);
    assert_eq!(node.replica.commit(), Index(3));
    assert!(node.replica.status(node.now).drained);
}

#[test]
fn v8_primary_is_drained_only_once_its_own_log_is_durable() {
    let mut node = serving_primary();
    node.propose("w");
    node.step(Input::StepDown(Epoch(2)));
    node.acked(1, 2, 3);
    assert!(!node.replica.status(node.now).drained);
    node.durable(2, 3);
    assert_eq!(node.replica.commit(), Index(3));
    assert!(node.replica.status(node.now).drained);
}

#[test]
fn step_down_for_another_epoch_is_ignored() {
    let mut node = serving_primary();
    assert_eq!(node.step(Input::StepDown(Epoch(1))), []);
    assert!(node.replica.accepts_proposals());
}

#[test]
fn stepped_down_node_may_lead_the_next_epoch() {
    let mut node = serving_primary();
    node.step(Input::StepDown(Epoch(2)));
    let outputs = node.adopt(&bare(3, "a", &["a", "b"]));
    assert!(outputs.contains(&Output::Role(RoleKind::Primary)));
}
