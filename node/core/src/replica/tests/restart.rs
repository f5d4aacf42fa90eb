//! V3: primacy belongs to a run of the process.

use super::*;

#[test]
fn v3_restarted_primary_does_not_resume_its_epoch() {
    let view = paired(2, "a", &["b"]);
    let mut node = recovered_node("a")
        .view(view.clone())
        .log(&[(1, 1), (2, 2)])
        .settled();
    assert_eq!(node.replica.role_kind(), RoleKind::Restarted);
    assert_eq!(node.push_view(&view, &[], false), []);
    assert!(
        node.replica
            .propose(node.now, vec![Bytes::from_static(b"w")])
            .is_err()
    );
    assert_eq!(
        node.step(Input::Read(ReadTicket(1))),
        [Output::ReadRefused(ReadTicket(1))]
    );
}

#[test]
fn v3_restarted_primary_leads_in_a_later_epoch() {
    let view = paired(2, "a", &["b"]);
    let mut node = recovered_node("a")
        .view(view)
        .log(&[(1, 1), (2, 2)])
        .settled();
    assert_eq!(
        node.adopt(&bare(3, "a", &["a", "b"])),
        [
            Output::Follow(None),
            Output::Append(vec![Entry::open(at(3, 3))]),
            Output::Role(RoleKind::Primary),
        ]
    );
}

/// `a` is primary of epoch 3, and its volume is rolled back to epoch 2, so it has no record of
/// leading epoch 3.
#[test]
fn v3_node_does_not_start_leading_in_a_view_that_can_acknowledge() {
    for view in [paired(3, "a", &["b"]), alone(3, "a")] {
        let mut node = recovered_node("a")
            .view(bare(2, "a", &["a", "b"]))
            .log(&[(1, 1), (2, 2)])
            .settled();
        assert_eq!(
            node.adopt(&view),
            [Output::Follow(None)],
            "nothing is written"
        );
        assert_eq!(node.replica.role_kind(), RoleKind::Restarted);
        assert_eq!(
            node.refusal(),
            Some(RefusalReason::NotLedBefore { epoch: Epoch(3) })
        );
        assert!(
            node.replica
                .propose(node.now, vec![Bytes::from_static(b"w")])
                .is_err()
        );
    }
}

#[test]
fn v3_empty_node_does_not_start_leading_in_a_view_that_can_acknowledge() {
    let mut node = recovered_node("a").settled();
    node.adopt(&alone(2, "a"));
    assert_eq!(node.replica.role_kind(), RoleKind::Restarted);
}

#[test]
fn v3_node_that_missed_the_previous_epoch_does_not_lead() {
    let mut node = serving_primary();
    node.adopt(&paired(4, "a", &["c"]));
    assert_eq!(node.replica.role_kind(), RoleKind::Restarted);
}

/// An earlier run of `a` led epoch 3 without a synchronous node and wrote entries; then its volume
/// is rolled back. Leading epoch 3 again could put different entries at the same position in two
/// logs.
#[test]
fn v3_view_is_led_only_by_the_run_it_names() {
    let mut node = recovered_node("a")
        .view(paired(2, "b", &["a"]))
        .log(&[(1, 1), (2, 2)])
        .settled();
    let before = bare(3, "a", &["a", "b"]).led_by("earlier run");
    node.adopt(&before);
    assert_eq!(node.replica.role_kind(), RoleKind::Restarted);
    assert_eq!(node.replica.log().last(), at(2, 2), "nothing is written");
    node.adopt(&bare(4, "a", &["a", "b"]).led_by("run"));
    assert_eq!(node.replica.role_kind(), RoleKind::Primary);
}

#[test]
fn v3_refusal_clears_with_a_view_that_cannot_acknowledge() {
    let mut node = recovered_node("a").log(&[(1, 1), (2, 2)]).settled();
    node.adopt(&paired(3, "a", &["b"]));
    node.adopt(&bare(4, "a", &["a", "b"]));
    assert_eq!(node.replica.role_kind(), RoleKind::Primary);
    assert_eq!(node.refusal(), None);
    node.adopt(&paired(5, "a", &["b"]));
    assert_eq!(node.replica.role_kind(), RoleKind::Primary);
}

#[test]
fn v3_refusal_clears_when_another_node_leads() {
    let mut node = recovered_node("a").log(&[(1, 1), (2, 2)]).settled();
    node.adopt(&paired(3, "a", &["b"]));
    node.adopt(&bare(4, "b", &["a", "b"]));
    assert_eq!(node.replica.role_kind(), RoleKind::Follower);
    assert_eq!(node.refusal(), None);
}

#[test]
fn v3_restarted_primary_answers_hello_with_its_view() {
    let view = paired(2, "a", &["b"]);
    let mut node = recovered_node("a").view(view.clone()).settled();
    assert_eq!(
        node.accept_follower(1, hello("b", &view, &[])),
        [send(1, Message::ViewIs(view))]
    );
}

#[test]
fn restarted_follower_follows_immediately() {
    let mut node = recovered_node("b")
        .view(paired(2, "a", &["b"]))
        .log(&[(1, 1)])
        .started();
    assert_eq!(node.replica.role_kind(), RoleKind::Follower);
    assert_eq!(attempt_of(&node.step(Input::Connected(SessionId(9)))), 1);
}

#[test]
fn commit_index_starts_at_the_applied_index() {
    let node = recovered_node("b")
        .log(&[(1, 1), (1, 2)])
        .applied(2)
        .started();
    assert_eq!(node.replica.commit(), Index(2));
}
