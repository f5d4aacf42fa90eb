//! V4: pending standbys and the complete set.

use super::*;

fn complete(node: &Node, name: &str) -> bool {
    let status = node.replica.status(node.now);
    status
        .peers
        .iter()
        .any(|peer| peer.node == id(name) && peer.complete)
}

#[test]
fn v4_node_becomes_complete_only_once_awaited() {
    let mut node = serving_primary();
    let view = paired(2, "a", &["b"]);
    node.accept_follower(2, hello("c", &view, &[(1, 1)]));
    node.acked(2, 2, 2);
    assert!(!complete(&node, "c"), "c is not a pending standby");
    node.push_view(&view, &["c"], false);
    assert!(complete(&node, "c"));
}

#[test]
fn v4_every_commit_waits_for_a_pending_standby() {
    let mut node = serving_primary();
    let view = paired(2, "a", &["b"]);
    node.push_view(&view, &["c"], false);
    node.propose("w");
    node.durable(2, 3);
    node.acked(1, 2, 3);
    assert_eq!(node.replica.commit(), Index(2));
    node.accept_follower(2, hello("c", &view, &[]));
    node.acked(2, 2, 3);
    assert_eq!(node.replica.commit(), Index(3));
}

#[test]
fn v4_pending_standby_lasts_until_the_epoch_ends() {
    let mut node = serving_primary();
    let view = paired(2, "a", &["b"]);
    node.push_view(&view, &["c"], false);
    node.push_view(&view, &[], false);
    node.propose("w");
    node.durable(2, 3);
    node.acked(1, 2, 3);
    assert_eq!(
        node.replica.commit(),
        Index(2),
        "the primary still waits for c"
    );
    let next = paired(3, "a", &["b"]);
    node.adopt(&next);
    node.durable(3, 4);
    node.receive(
        1,
        Message::Hello(hello("b", &next, &[(1, 1), (2, 2), (2, 3)])),
    );
    node.acked(1, 3, 4);
    assert_eq!(node.replica.commit(), Index(4));
}

#[test]
fn v4_complete_never_reverts_within_an_epoch() {
    let mut node = serving_primary();
    let view = paired(2, "a", &["b"]);
    node.push_view(&view, &["c"], false);
    node.accept_follower(2, hello("c", &view, &[(1, 1)]));
    node.acked(2, 2, 2);
    assert!(complete(&node, "c"));
    node.step(Input::Closed(SessionId(2)));
    assert!(complete(&node, "c"));
}

#[test]
fn v4_complete_requires_the_opening_entry() {
    let view = bare(2, "a", &["a", "b"]);
    let mut node = recovered_node("a").log(&[(1, 1), (1, 2)]).settled();
    node.adopt(&view);
    node.durable(2, 3);
    node.accept_follower(1, hello("b", &view, &[(1, 1), (1, 2)]));
    node.acked(1, 2, 2);
    assert!(!complete(&node, "b"));
    node.acked(1, 2, 3);
    assert!(complete(&node, "b"));
}

#[test]
fn v4_new_connection_must_acknowledge_again() {
    let mut node = serving_primary();
    let view = paired(2, "a", &["b"]);
    node.propose("w");
    node.durable(2, 3);
    node.accept_follower(2, hello("b", &view, &[(1, 1), (2, 2)]));
    node.acked(1, 2, 3);
    assert_eq!(
        node.replica.commit(),
        Index(2),
        "acknowledgements on the old connection are ignored"
    );
    node.acked(2, 2, 3);
    assert_eq!(node.replica.commit(), Index(3));
}

#[test]
fn newer_connection_closes_the_one_it_replaces() {
    let mut node = serving_primary();
    let view = paired(2, "a", &["b"]);
    let answers = node.accept_follower(2, hello("b", &view, &[(1, 1), (2, 2)]));
    assert!(
        answers.contains(&Output::Close(SessionId(1))),
        "{answers:?}"
    );
    // A late `Hello` on the old connection must not leave the new one open without a stream.
    let answers = node.receive(1, Message::Hello(hello("b", &view, &[(1, 1), (2, 2)])));
    assert!(
        answers.contains(&Output::Close(SessionId(2))),
        "{answers:?}"
    );
}

#[test]
fn v11_node_reported_complete_is_checked_before_a_view_names_it() {
    let mut node = serving_primary();
    let view = paired(2, "a", &["b"]);
    node.push_view(&view, &["c"], false);
    node.accept_follower(2, hello("c", &view, &[(1, 1)]));
    node.acked(2, 2, 2);
    let rejected = send(3, Message::Reject(crate::message::RejectReason::RolledBack));
    assert!(
        node.accept_follower(3, hello("c", &view, &[(1, 1)]))
            .contains(&rejected)
    );
}
