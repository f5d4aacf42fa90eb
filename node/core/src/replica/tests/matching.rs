//! V6: log matching, truncation, streaming and snapshots.

use super::*;

#[test]
fn v6_follower_truncates_after_the_last_common_entry() {
    let mut node = recovered_node("b")
        .log(&[(1, 1), (1, 2), (1, 3)])
        .applied(1)
        .settled();
    node.adopt(&paired(2, "a", &["b"]));
    assert_eq!(
        node.welcomed(9, 2, at(1, 1)),
        [Output::Truncate(Index(1)), ack(9, 2, 1)]
    );
    assert_eq!(node.replica.log().last(), at(1, 1));
}

#[test]
fn v6_committed_entries_are_never_truncated() {
    let mut node = recovered_node("b")
        .log(&[(1, 1), (1, 2), (1, 3)])
        .applied(2)
        .settled();
    node.adopt(&paired(2, "a", &["b"]));
    assert_eq!(node.welcomed(9, 2, at(1, 1)), [Output::Close(SessionId(9))]);
    assert_eq!(node.replica.log().last(), at(1, 3));
    assert!(matches!(
        node.refusal(),
        Some(RefusalReason::PrimaryLacksCommitted { .. })
    ));
}

#[test]
fn v11_refusal_about_a_primary_clears_when_another_leads() {
    for next in [bare(3, "b", &["a", "b"]), paired(3, "c", &["b"])] {
        let mut node = recovered_node("b")
            .log(&[(1, 1), (1, 2), (1, 3)])
            .applied(2)
            .settled();
        node.adopt(&paired(2, "a", &["b"]));
        node.welcomed(9, 2, at(1, 1));
        node.adopt(&next);
        assert_eq!(node.refusal(), None, "{next}");
    }
    let mut node = recovered_node("b")
        .log(&[(1, 1), (1, 2), (1, 3)])
        .applied(2)
        .settled();
    node.adopt(&paired(2, "a", &["b"]));
    node.welcomed(9, 2, at(1, 1));
    node.adopt(&paired(3, "a", &["b"]));
    assert!(node.refusal().is_some(), "the primary is unchanged");
}

#[test]
fn v6_reply_to_a_stale_hello_is_ignored() {
    let mut node = recovered_node("b").log(&[(1, 1), (1, 2)]).settled();
    node.adopt(&paired(2, "a", &["b"]));
    let outputs = node.step(Input::Connected(SessionId(9)));
    let early = attempt_of(&outputs);
    let outputs_after_delay = node.after(100);
    assert_ne!(attempt_of(&outputs_after_delay), early);
    let welcome = Message::Welcome {
        epoch: Epoch(2),
        start: at(1, 1),
        attempt: early,
        leases: Leases::NONE,
    };
    assert_eq!(node.receive(9, welcome), []);
    assert_eq!(node.replica.log().last(), at(1, 2));
}

/// The attempt number of the `Hello` among `outputs`, if there is one.
fn hello_attempt(outputs: &[Output]) -> Option<u64> {
    let hello = |output: &Output| matches!(output, Output::Send(_, Message::Hello(_)));
    outputs.iter().any(hello).then(|| attempt_of(outputs))
}

#[test]
fn handshake_succeeds_on_high_latency_links() {
    const STEP_MS: u64 = 10;
    for round_trip_ms in [120, 450, 1_500, 3_900] {
        let mut node = recovered_node("b").log(&[(1, 1), (2, 2)]).settled();
        node.adopt(&paired(2, "a", &["b"]));
        let outputs = node.step(Input::Connected(SessionId(9)));
        let mut in_flight = vec![(round_trip_ms, attempt_of(&outputs))];
        let mut matched = None;
        for now_ms in (0..20_000).step_by(10) {
            let outputs = node.after(STEP_MS);
            in_flight.extend(hello_attempt(&outputs).map(|n| (now_ms + round_trip_ms, n)));
            let (arrived, rest) = in_flight.iter().partition(|(at, _)| *at <= now_ms);
            in_flight = rest;
            let arrived: Vec<(u64, u64)> = arrived;
            for (_, attempt) in arrived {
                let epoch = Epoch(2);
                let start = at(2, 2);
                let welcome = Message::Welcome {
                    epoch,
                    start,
                    attempt,
                    leases: Leases::NONE,
                };
                if !node.receive(9, welcome).is_empty() {
                    matched.get_or_insert(now_ms);
                }
            }
            if matched.is_some() {
                break;
            }
        }
        let within = matched.expect("the handshake eventually succeeds");
        assert!(within <= 4 * round_trip_ms, "{round_trip_ms}: {within} ms");
    }
}

#[test]
fn reconnect_does_not_reset_the_hello_delay() {
    let mut node = recovered_node("b").log(&[(1, 1)]).settled();
    node.adopt(&paired(2, "a", &["b"]));
    // A snapshot that answers a stale `Hello` closes the connection. Each reply takes 350 ms.
    let accepted_on = (9..20).find(|session| {
        let session = SessionId(*session);
        let attempt = attempt_of(&node.step(Input::Connected(session)));
        node.after(350);
        let epoch = Epoch(2);
        node.receive(session.0, Message::SnapshotFollows { epoch, attempt });
        let taken = node.replica.begin_snapshot(session);
        if !taken {
            node.step(Input::Closed(session));
        }
        taken
    });
    assert_eq!(
        accepted_on,
        Some(10),
        "the resend delay then exceeds 350 ms"
    );
}

#[test]
fn entries_are_acknowledged_once_durable() {
    let mut node = matched_follower();
    assert_eq!(
        node.appended(9, 2, at(2, 2), 4, 2),
        [
            Output::Append(entries(2, at(2, 2), 4)),
            Output::Commit(Index(2))
        ]
    );
    assert_eq!(node.durable(2, 4), [ack(9, 2, 4)]);
}

#[test]
fn v1_follower_applies_only_committed_entries() {
    let mut node = matched_follower();
    node.appended(9, 2, at(2, 2), 4, 0);
    node.durable(2, 4);
    assert_eq!(node.replica.commit(), Index(0));
    assert_eq!(
        node.appended(9, 2, at(2, 4), 4, 3),
        [Output::Commit(Index(3))]
    );
}

#[test]
fn v2_entries_from_a_lower_epoch_are_ignored() {
    let mut node = matched_follower();
    node.adopt(&paired(3, "c", &["b"]));
    node.welcomed(8, 3, at(2, 2));
    assert_eq!(node.appended(8, 2, at(2, 2), 3, 3), []);
    assert_eq!(node.replica.log().last(), at(2, 2));
}

#[test]
fn v2_nothing_is_acknowledged_while_a_higher_view_is_being_stored() {
    let mut node = matched_follower();
    node.appended(9, 2, at(2, 2), 3, 0);
    node.push_view(&bare(3, "b", &["a", "b"]), &[], false);
    assert_eq!(node.durable(2, 3), []);
}

#[test]
fn gap_in_the_stream_closes_the_connection() {
    let mut node = matched_follower();
    assert_eq!(
        node.appended(9, 2, at(2, 3), 4, 0),
        [Output::Close(SessionId(9))]
    );
}

#[test]
fn completion_for_truncated_entries_is_not_acknowledged() {
    let mut node = matched_follower();
    node.appended(9, 2, at(2, 2), 5, 0);
    node.adopt(&paired(3, "c", &["b"]));
    node.welcomed(8, 3, at(2, 2));
    node.appended(8, 3, at(2, 2), 5, 0);
    assert_eq!(node.durable(2, 5), [ack(8, 3, 2)]);
    assert_eq!(node.durable(3, 5), [ack(8, 3, 5)]);
}

#[test]
fn follower_behind_the_retained_log_gets_a_snapshot() {
    let mut node = serving_primary();
    node.step(Input::Released(Index(2)));
    let view = paired(2, "a", &["b"]);
    assert_eq!(
        node.accept_follower(2, hello("c", &view, &[])),
        [
            send(
                2,
                Message::SnapshotFollows {
                    epoch: Epoch(2),
                    attempt: 1
                }
            ),
            Output::SendSnapshot {
                session: SessionId(2),
                at_least: Index(0)
            },
        ]
    );
}

#[test]
fn follower_resends_hello_after_a_snapshot() {
    let mut node = recovered_node("c").settled();
    node.adopt(&paired(2, "a", &["b"]));
    let outputs = node.step(Input::Connected(SessionId(9)));
    let epoch = Epoch(2);
    let attempt = attempt_of(&outputs);
    assert_eq!(
        node.receive(9, Message::SnapshotFollows { epoch, attempt }),
        []
    );
    let outputs = node.step(Input::SnapshotInstalled(at(2, 40)));
    assert_eq!(outputs.first(), Some(&Output::Commit(Index(40))));
    assert_eq!(attempt_of(&outputs), attempt + 1);
    assert_eq!(node.replica.log().base(), at(2, 40));
}

#[test]
fn no_lease_is_granted_during_a_snapshot() {
    let mut node = recovered_node("c").settled();
    node.adopt(&paired(2, "a", &["b"]));
    let outputs = node.step(Input::Connected(SessionId(9)));
    let epoch = Epoch(2);
    let attempt = attempt_of(&outputs);
    node.receive(9, Message::SnapshotFollows { epoch, attempt });
    assert_eq!(node.heartbeat(9, 2, 1), []);
}

/// The primary changes while a received snapshot is being installed. The new primary must not match
/// the old log, because entries appended and acknowledged there would be dropped with it.
#[test]
fn v1_nothing_is_acknowledged_during_a_restore() {
    let mut node = recovered_node("c").log(&[(1, 1)]).settled();
    node.adopt(&paired(2, "a", &["b"]));
    let outputs = node.step(Input::Connected(SessionId(9)));
    let epoch = Epoch(2);
    let attempt = attempt_of(&outputs);
    node.receive(9, Message::SnapshotFollows { epoch, attempt });
    assert!(node.replica.begin_snapshot(SessionId(9)));
    assert!(!node.replica.begin_snapshot(SessionId(9)), "one at a time");
    let outputs = node.adopt(&bare(3, "b", &["a", "b"]));
    assert_eq!(outputs, [Output::Follow(Some(id("b")))]);
    node.step(Input::Closed(SessionId(9)));
    assert_eq!(node.step(Input::Connected(SessionId(10))), []);
    let outputs = node.step(Input::SnapshotInstalled(at(2, 40)));
    assert_eq!(attempt_of(&outputs), attempt + 2);
}

#[test]
fn suspended_restore_handshakes_again_with_the_old_log() {
    let mut node = recovered_node("c").log(&[(1, 1)]).settled();
    node.adopt(&paired(2, "a", &["b"]));
    let outputs = node.step(Input::Connected(SessionId(9)));
    let epoch = Epoch(2);
    let attempt = attempt_of(&outputs);
    node.receive(9, Message::SnapshotFollows { epoch, attempt });
    assert!(node.replica.begin_snapshot(SessionId(9)));
    node.step(Input::Closed(SessionId(9)));
    assert_eq!(node.step(Input::Connected(SessionId(10))), []);
    node.replica.suspend_snapshot(node.now);
    let attempt = attempt_of(&node.replica.drain());
    assert_eq!(node.replica.log().last(), at(1, 1));
    assert!(!node.replica.begin_snapshot(SessionId(10)), "unannounced");
    node.receive(10, Message::SnapshotFollows { epoch, attempt });
    assert!(node.replica.begin_snapshot(SessionId(10)));
}

#[test]
fn unexpected_snapshot_is_refused() {
    let mut node = matched_follower();
    assert!(!node.replica.begin_snapshot(SessionId(9)));
    let mut primary = serving_primary();
    assert!(!primary.replica.begin_snapshot(SessionId(1)));
}

#[test]
fn connection_does_not_time_out_during_a_restore() {
    // During a restore the node reads nothing, not even heartbeats.
    let mut node = recovered_node("c").settled();
    node.adopt(&paired(2, "a", &["b"]));
    let outputs = node.step(Input::Connected(SessionId(9)));
    let epoch = Epoch(2);
    let attempt = attempt_of(&outputs);
    node.receive(9, Message::SnapshotFollows { epoch, attempt });
    assert!(node.replica.begin_snapshot(SessionId(9)));
    assert_eq!(node.after(5_000), []);
}

/// The node's disk is backlogged, so it reads nothing, not even heartbeats.
#[test]
fn paused_reading_does_not_mark_the_primary_silent() {
    let mut node = matched_follower();
    node.replica.set_reading_paused(true);
    assert_eq!(node.after(5_000), []);
    let link = node.replica.status(node.now).primary_link;
    let link = link.expect("a follower has a primary link");
    assert_eq!((link.state, link.lost), (LinkState::Up, false));
    node.replica.set_reading_paused(false);
    assert_eq!(node.after(900), [], "reading has only just resumed");
    assert_eq!(node.after(100), [Output::Close(SessionId(9))]);
}
