//! Refusals: rolled-back volumes (V11), conflicting views (V10) and foreign clusters.

use super::*;

fn damaged() -> RefusalReason {
    RefusalReason::DamagedLog {
        what: "bit flip".into(),
    }
}

#[test]
fn v11_follower_missing_acknowledged_entries_is_rejected() {
    let mut node = serving_primary();
    node.step(Input::Closed(SessionId(1)));
    assert_eq!(
        node.accept_follower(2, hello("b", &paired(2, "a", &["b"]), &[(1, 1)])),
        [
            send(2, Message::Reject(RejectReason::RolledBack)),
            Output::Close(SessionId(2)),
        ]
    );
    let peers = node.replica.status(node.now).peers;
    assert!(
        peers
            .iter()
            .any(|peer| peer.node == id("b") && peer.rolled_back)
    );
}

#[test]
fn v11_divergent_tail_of_sufficient_length_is_rejected() {
    let mut node = serving_primary();
    node.step(Input::Closed(SessionId(1)));
    node.step(Input::Released(Index(2)));
    // The primary has released the entry, but remembers its index and epoch.
    let outputs = node.accept_follower(
        2,
        hello("b", &paired(2, "a", &["b"]), &[(1, 1), (1, 2), (1, 3)]),
    );
    assert_eq!(
        outputs[0],
        send(2, Message::Reject(RejectReason::RolledBack))
    );
}

#[test]
fn v11_rolled_back_node_discards_its_volume_and_never_leads() {
    let mut node = matched_follower();
    assert_eq!(
        node.receive(9, Message::Reject(RejectReason::RolledBack)),
        [Output::Discard]
    );
    node.adopt(&bare(3, "b", &["a", "b"]));
    assert_eq!(node.replica.role_kind(), RoleKind::Restarted);
}

#[test]
fn v11_damaged_node_does_not_lead() {
    let mut node = recovered_node("b")
        .log(&[(1, 1)])
        .refusal(damaged())
        .settled();
    node.adopt(&bare(2, "b", &["b"]));
    assert!(!node.replica.accepts_proposals());
    assert_eq!(node.replica.role_kind(), RoleKind::Restarted);
}

#[test]
fn v11_damaged_node_reports_damage_in_its_hello() {
    let mut node = recovered_node("b")
        .log(&[(1, 1)])
        .refusal(damaged())
        .settled();
    node.adopt(&paired(2, "a", &["c"]));
    let outputs = node.step(Input::Connected(SessionId(9)));
    let [Output::Send(_, Message::Hello(hello))] = outputs.as_slice() else {
        panic!("expected a Hello: {outputs:?}");
    };
    assert!(hello.damaged);
}

#[test]
fn v11_lesser_refusal_does_not_replace_damage() {
    let mut foreign = paired(9, "b", &["a"]);
    foreign.cluster_id = ClusterId("other".into());
    let mut node = recovered_node("b")
        .log(&[(1, 1)])
        .refusal(damaged())
        .settled();
    node.push_view(&foreign, &[], false);
    assert_eq!(node.refusal(), Some(damaged()));
    node.adopt(&paired(2, "a", &["c"]));
    node.step(Input::Connected(SessionId(9)));
    node.receive(9, Message::Reject(RejectReason::ForeignCluster));
    assert_eq!(node.refusal(), Some(damaged()));
    node.adopt(&bare(3, "b", &["b"]));
    assert!(!node.replica.accepts_proposals());
}

#[test]
fn v11_rollback_takes_precedence_over_a_foreign_view() {
    let mut foreign = paired(9, "b", &["a"]);
    foreign.cluster_id = ClusterId("other".into());
    let mut node = matched_follower();
    node.push_view(&foreign, &[], false);
    node.receive(9, Message::Reject(RejectReason::RolledBack));
    assert_eq!(node.refusal(), Some(RefusalReason::RolledBack));
}

#[test]
fn follower_of_another_cluster_is_rejected() {
    let mut node = serving_primary();
    let mut from = hello("c", &paired(2, "a", &["b"]), &[]);
    from.cluster_id = ClusterId("other".into());
    assert_eq!(
        node.accept_follower(2, from),
        [
            send(2, Message::Reject(RejectReason::ForeignCluster)),
            Output::Close(SessionId(2)),
        ]
    );
}

#[test]
fn welcome_clears_a_refusal_about_the_primary() {
    let mut node = matched_follower();
    node.receive(9, Message::Reject(RejectReason::ForeignCluster));
    assert_eq!(node.refusal(), Some(RefusalReason::RejectedAsForeign));
    node.welcomed(10, 2, at(2, 2));
    assert_eq!(node.refusal(), None);
}

#[test]
fn link_state_reports_silent_refused_and_not_primary() {
    let mut node = matched_follower();
    let state = |node: &Node| {
        node.replica
            .status(node.now)
            .primary_link
            .map(|link| link.state)
    };
    assert_eq!(state(&node), Some(LinkState::Up));
    node.after(1_000);
    assert_eq!(state(&node), Some(LinkState::Silent));
    node.step(Input::Closed(SessionId(9)));
    node.step(Input::ConnectRefused);
    assert_eq!(state(&node), Some(LinkState::Refused));
    node.step(Input::Connected(SessionId(10)));
    node.receive(10, Message::ViewIs(paired(2, "a", &["b"])));
    assert_eq!(state(&node), Some(LinkState::NotPrimary));
}

#[test]
fn silent_connection_is_closed_once() {
    let mut node = matched_follower();
    assert_eq!(node.after(999), []);
    assert_eq!(node.after(1), [Output::Close(SessionId(9))]);
    assert_eq!(node.after(100), [], "closed only once");
}

#[test]
fn v11_restarted_primary_detects_a_rolled_back_complete_node() {
    // This run saw no acknowledgements, but applied entries were committed, so `b` had them.
    let view = paired(2, "a", &["b"]);
    let mut node = recovered_node("a")
        .view(view)
        .log(&[(1, 1), (2, 2), (2, 3)])
        .applied(3)
        .settled();
    let next = bare(3, "a", &["a", "b"]);
    node.adopt(&next);
    let outputs = node.accept_follower(1, hello("b", &next, &[(1, 1), (2, 2)]));
    assert!(outputs.contains(&send(1, Message::Reject(RejectReason::RolledBack))));
}

#[test]
fn v11_promoted_primary_detects_a_rolled_back_complete_node() {
    let mut node = matched_follower();
    node.appended(9, 2, at(2, 2), 3, 3);
    node.durable(2, 3);
    assert_eq!(node.replica.commit(), Index(3));
    let next = bare(3, "b", &["a", "b"]);
    node.adopt(&next);
    let outputs = node.accept_follower(1, hello("a", &next, &[(1, 1), (2, 2)]));
    assert!(outputs.contains(&send(1, Message::Reject(RejectReason::RolledBack))));
}

#[test]
fn v11_complete_node_may_lack_uncommitted_entries() {
    let mut node = recovered_node("a")
        .log(&[(1, 1), (2, 2), (2, 3)])
        .applied(2)
        .settled();
    let next = bare(3, "a", &["a", "b"]);
    node.adopt(&next);
    let outputs = node.accept_follower(1, hello("b", &next, &[(1, 1), (2, 2)]));
    assert!(matches!(
        outputs[0],
        Output::Send(_, Message::Welcome { start, .. }) if start == at(2, 2)
    ));
}

#[test]
fn v11_complete_node_may_have_released_committed_entries() {
    let mut node = recovered_node("a")
        .log(&[(1, 1), (2, 2)])
        .applied(1)
        .settled();
    let next = bare(3, "a", &["a", "b"]);
    node.adopt(&next);
    let mut from = hello("b", &next, &[(1, 1), (2, 2)]);
    let mut log = LogIndex::recovered(from.log.clone());
    log.release_through(Index(2));
    from.log = log.outline().clone();
    let outputs = node.accept_follower(1, from);
    assert!(matches!(
        outputs[0],
        Output::Send(_, Message::Welcome { start, .. }) if start == at(2, 2)
    ));
}

#[test]
fn v11_lagging_replica_is_not_treated_as_rolled_back() {
    let mut node = serving_primary();
    let outputs = node.accept_follower(2, hello("c", &paired(2, "a", &["b"]), &[]));
    assert!(matches!(
        outputs[0],
        Output::Send(_, Message::Welcome { start, .. }) if start == Position::START
    ));
}

/// The follower was resynced from a snapshot at index 5, and the primary's log ends before that.
#[test]
fn follower_ahead_with_no_common_position_is_rejected() {
    let mut node = serving_primary();
    let mut from = hello("c", &paired(2, "a", &["b"]), &[]);
    from.log = LogOutline {
        base: at(2, 5),
        epochs: Vec::new(),
        last: at(2, 5),
    };
    from.commit = Index(5);
    assert_eq!(
        node.accept_follower(2, from),
        [
            send(2, Message::Reject(RejectReason::LacksCommitted)),
            Output::Close(SessionId(2)),
        ]
    );
}

#[test]
fn lacks_committed_rejection_is_reported_against_the_primary() {
    let mut node = matched_follower();
    node.receive(9, Message::Reject(RejectReason::LacksCommitted));
    let refusal = node.refusal().expect("a refusal is reported");
    assert!(refusal.is_about_view() && !refusal.bars_primacy());
    assert!(
        refusal.to_string().contains("nothing in common"),
        "{refusal}"
    );
}

/// `c` is force-promoted in epoch 3, losing the later writes that `a` and `b` acknowledged.
fn forced_promotion() -> View {
    let view = paired(2, "a", &["b"]).promote_with_loss(id("c"), Index(9));
    View {
        epoch: Epoch(4),
        ..view.with_synchronous(ids(&["d"]))
    }
}

#[test]
fn abandoned_history_is_discarded_after_approval() {
    let mut node = recovered_node("b")
        .log(&[(1, 1), (2, 2)])
        .applied(2)
        .settled();
    node.adopt(&forced_promotion());
    assert_eq!(node.welcomed(9, 4, at(1, 1)), [Output::Discard]);
    assert_eq!(
        node.refusal(),
        Some(RefusalReason::HistoryAbandoned { epoch: Epoch(3) })
    );
    node.adopt(&bare(5, "b", &["b"]));
    assert!(!node.replica.accepts_proposals());
}

#[test]
fn committed_writes_of_the_new_history_are_never_discarded() {
    let mut node = recovered_node("b")
        .log(&[(1, 1), (4, 2)])
        .applied(2)
        .settled();
    node.adopt(&forced_promotion());
    node.welcomed(9, 4, at(1, 1));
    assert!(matches!(
        node.refusal(),
        Some(RefusalReason::PrimaryLacksCommitted { .. })
    ));
}

#[test]
fn complete_node_never_discards_entries_the_primary_lacks() {
    let mut node = recovered_node("d")
        .log(&[(1, 1), (2, 2)])
        .applied(2)
        .settled();
    node.adopt(&forced_promotion());
    node.welcomed(9, 4, at(1, 1));
    assert!(matches!(
        node.refusal(),
        Some(RefusalReason::PrimaryLacksCommitted { .. })
    ));
}

#[test]
fn v10_conflicting_view_stops_a_follower_acknowledging() {
    let mut node = matched_follower();
    assert_eq!(node.push_view(&paired(2, "a", &["c"]), &[], false), []);
    assert_eq!(
        node.refusal(),
        Some(RefusalReason::ConflictingView { epoch: Epoch(2) })
    );
    node.appended(9, 2, at(2, 2), 3, 3);
    assert_eq!(node.durable(2, 3), [], "neither acknowledged nor applied");
    assert_eq!(node.heartbeat(9, 2, 1), [], "no lease is granted");
    assert_eq!(node.replica.commit(), Index(0));
}

#[test]
fn v10_conflicting_view_stops_a_primary_committing() {
    let mut node = leasing_primary();
    node.receive(
        1,
        Message::HeartbeatReply {
            epoch: Epoch(2),
            sequence: 1,
            durable: Index(2),
        },
    );
    node.propose("w");
    node.push_view(&paired(2, "a", &["c"]), &[], false);
    node.durable(2, 3);
    node.acked(1, 2, 3);
    let status = node.replica.status(node.now);
    assert_eq!(status.commit, Index(2));
    assert!(!status.serving && status.write_stall.is_some());
    assert_eq!(node.replica.read_lease(), Micros(0));
}

#[test]
fn v10_later_view_clears_the_conflict() {
    let mut node = matched_follower();
    node.push_view(&paired(2, "a", &["c"]), &[], false);
    node.adopt(&bare(3, "b", &["a", "b"]));
    assert_eq!(node.refusal(), None);
    assert!(node.replica.accepts_proposals());
}

#[test]
fn v10_conflict_with_a_view_being_stored_is_detected() {
    let mut node = matched_follower();
    node.push_view(&bare(3, "a", &["a", "b"]), &[], false);
    node.push_view(&bare(3, "b", &["a", "b"]), &[], false);
    node.step(Input::ViewStored(Epoch(3)));
    assert_eq!(
        node.refusal(),
        Some(RefusalReason::ConflictingView { epoch: Epoch(3) })
    );
}

#[test]
fn foreign_view_refusal_clears_on_own_view_or_timeout() {
    let mut foreign = paired(9, "b", &["a"]);
    foreign.cluster_id = ClusterId("other".into());
    let mut node = serving_primary();
    node.push_view(&foreign, &[], false);
    assert!(node.refusal().is_some());
    node.push_view(&paired(2, "a", &["b"]), &[], false);
    assert_eq!(node.refusal(), None);
    node.push_view(&foreign, &[], false);
    node.after(29_999);
    assert!(node.refusal().is_some());
    node.after(1);
    assert_eq!(node.refusal(), None);
}

#[test]
fn ack_beyond_the_log_closes_the_connection() {
    let mut node = leasing_primary();
    let reply = Message::HeartbeatReply {
        epoch: Epoch(2),
        sequence: 1,
        durable: Index(9),
    };
    assert_eq!(
        node.receive(1, reply),
        [
            Output::StopStream(SessionId(1)),
            Output::Close(SessionId(1))
        ]
    );
    assert_eq!(node.replica.read_lease(), Micros(0));
    assert!(
        node.replica
            .status(node.now)
            .peers
            .iter()
            .all(|peer| peer.session.is_none())
    );
}

#[test]
fn v6_snapshot_from_a_primary_lacking_committed_entries_is_refused() {
    let mut node = matched_follower();
    node.receive(9, Message::Reject(RejectReason::LacksCommitted));
    node.step(Input::Connected(SessionId(10)));
    let follows = Message::SnapshotFollows {
        epoch: Epoch(2),
        attempt: node.replica.hello_attempt,
    };
    assert_eq!(node.receive(10, follows), [Output::Close(SessionId(10))]);
    assert!(!node.replica.begin_snapshot(SessionId(10)));
}

#[test]
fn v11_restarted_follower_is_confirmed_once_it_reaches_the_epoch() {
    let mut node = recovered_node("b").log(&[(1, 1)]).settled();
    node.adopt(&bare(2, "a", &["a", "b"]));
    node.welcomed(9, 2, at(1, 1));
    assert!(node.replica.status(node.now).log_unconfirmed);
    node.appended(9, 2, at(1, 1), 2, 0);
    node.durable(2, 2);
    assert!(!node.replica.status(node.now).log_unconfirmed);
}

#[test]
fn v11_confirmation_by_a_deposed_primary_expires() {
    let mut node = recovered_node("b").log(&[(1, 1)]).settled();
    node.adopt(&paired(2, "a", &["c"]));
    node.welcomed(9, 2, at(1, 1));
    node.appended(9, 2, at(1, 1), 2, 0);
    node.durable(2, 2);
    node.adopt(&paired(4, "c", &["b"]));
    assert!(node.replica.status(node.now).log_unconfirmed);
}

#[test]
fn v11_primary_rolled_back_with_its_memory_discards_its_volume() {
    for name in ["b", "c"] {
        let mut node = serving_primary();
        node.propose("overwrites a lost entry");
        node.durable(2, 3);
        let mut follower = hello(name, &paired(2, "a", &["b"]), &[(1, 1), (2, 2), (2, 3)]);
        follower.commit = Index(2);
        assert!(
            !node
                .accept_follower(2, follower.clone())
                .contains(&Output::Discard)
        );
        follower.commit = Index(3);
        let outputs = node.accept_follower(3, follower);
        assert!(
            outputs.ends_with(&[Output::Truncate(Index(2)), Output::Discard]),
            "{outputs:?}"
        );
        assert_eq!(node.refusal(), Some(RefusalReason::RolledBack));
    }
}
