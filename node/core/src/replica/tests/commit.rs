//! V1: when entries are committed.

use super::*;

#[test]
fn v1_commit_needs_primary_and_synchronous_node() {
    let mut node = serving_primary();
    assert_eq!(node.propose("w"), Index(3));
    assert_eq!(
        node.replica.drain(),
        [
            Output::Append(vec![Entry::data(at(2, 3), Bytes::from("w"))]),
            limit(1, 3, 2),
        ]
    );
    assert_eq!(node.durable(2, 3), []);
    assert_eq!(
        node.acked(1, 2, 3),
        [Output::Commit(Index(3)), limit(1, 3, 3)]
    );
}

#[test]
fn v1_commit_waits_for_the_primary_disk() {
    let mut node = serving_primary();
    node.propose("w");
    node.replica.drain();
    assert_eq!(node.acked(1, 2, 3), []);
    assert_eq!(
        node.durable(2, 3),
        [Output::Commit(Index(3)), limit(1, 3, 3)]
    );
}

#[test]
fn v1_nothing_commits_in_a_view_that_cannot_acknowledge() {
    let view = bare(2, "a", &["a", "b"]);
    let mut node = recovered_node("a").log(&[(1, 1)]).settled();
    node.adopt(&view);
    node.durable(2, 2);
    node.accept_follower(1, hello("b", &view, &[(1, 1)]));
    node.acked(1, 2, 2);
    node.after(5_000);
    assert_eq!(node.replica.commit(), Index(0));
    assert!(!node.replica.status(node.now).serving);
}

#[test]
fn v1_commit_waits_for_every_synchronous_node() {
    let view = paired(2, "a", &["b", "c"]);
    let mut node = recovered_node("a").settled();
    node.become_primary(&view);
    node.durable(2, 2);
    node.accept_follower(1, hello("b", &view, &[]));
    node.accept_follower(2, hello("c", &view, &[]));
    node.acked(1, 2, 2);
    assert_eq!(node.replica.commit(), Index(0));
    node.acked(2, 2, 2);
    assert_eq!(node.replica.commit(), Index(2));
}

#[test]
fn v1_earlier_entries_commit_only_with_the_opening_entry() {
    let view = paired(3, "a", &["b"]);
    let mut node = recovered_node("a").log(&[(1, 1), (1, 2)]).settled();
    node.become_primary(&view);
    node.durable(3, 4);
    node.accept_follower(1, hello("b", &view, &[(1, 1)]));
    node.acked(1, 3, 3);
    assert_eq!(node.replica.commit(), Index(0));
    node.acked(1, 3, 4);
    assert_eq!(node.replica.commit(), Index(4));
}

#[test]
fn replica_receives_only_committed_entries() {
    let mut node = serving_primary();
    let view = paired(2, "a", &["b"]);
    let answers = node.accept_follower(2, hello("c", &view, &[]));
    assert_eq!(answers.last(), Some(&limit(2, 2, 2)));
    node.propose("w");
    assert!(!node.replica.drain().contains(&limit(2, 3, 2)));
}

#[test]
fn ack_from_another_epoch_is_ignored() {
    let mut node = serving_primary();
    node.propose("w");
    node.durable(2, 3);
    node.acked(1, 1, 3);
    node.acked(1, 3, 3);
    assert_eq!(node.replica.commit(), Index(2));
}

#[test]
fn v7_primary_running_alone_commits_by_itself() {
    let mut node = recovered_node("a").settled();
    node.become_primary(&alone(2, "a"));
    assert_eq!(node.durable(2, 2), [Output::Commit(Index(2))]);
    assert_eq!(node.replica.read_lease(), Micros(u64::MAX));
}

#[test]
fn write_stall_names_the_awaited_nodes() {
    let mut node = serving_primary();
    node.propose("w");
    node.after(300);
    let stall = node
        .replica
        .status(node.now)
        .write_stall
        .expect("a write is waiting");
    assert!(stall.local_disk);
    assert_eq!(stall.nodes, [id("b")]);
    assert_eq!(stall.waiting, Micros::from_millis(300));
}

#[test]
fn write_stall_reports_a_disk_hung_on_the_opening_entry() {
    let view = paired(2, "a", &["b"]);
    let mut node = recovered_node("a").settled();
    node.become_primary(&view);
    node.accept_follower(1, hello("b", &view, &[(1, 1)]));
    node.acked(1, 2, 1);
    let stall = node
        .replica
        .status(node.now)
        .write_stall
        .expect("a write is waiting");
    assert!(stall.local_disk);
    assert_eq!(stall.nodes, [id("b")]);
}

/// Lets `b` reply to the next `heartbeats` heartbeats of [`serving_primary`].
fn answered(node: &mut Node, heartbeats: u64) {
    for _ in 0..heartbeats {
        let outputs = node.after(100);
        let Some(Output::Send(_, Message::Heartbeat { sequence, .. })) = outputs.last() else {
            panic!("expected a heartbeat: {outputs:?}");
        };
        let reply = Message::HeartbeatReply {
            epoch: Epoch(2),
            sequence: *sequence,
            durable: Index(2),
        };
        node.receive(1, reply);
    }
}

#[test]
fn follower_silence_is_reported_with_its_phi() {
    let mut node = serving_primary();
    answered(&mut node, 20);
    let mut phi_after = |millis| {
        node.after(millis);
        let peer = node.replica.status(node.now).peers[0].clone();
        (peer.silent.as_millis(), peer.phi_milli)
    };
    let (silent, phi) = phi_after(100);
    assert!(silent == 100 && phi < 1_000, "a normal interval: {phi}");
    let (silent, phi) = phi_after(1_400);
    assert!(silent == 1_500 && phi > 8_000, "lost: {phi}");
}

#[test]
fn a_clock_entry_shares_the_append_of_a_command_at_most_every_100_ms() {
    let mut node = serving_primary();
    let start = node.now;
    for (after_ms, first, is_dated) in [(0, 4, true), (99, 5, false), (100, 7, true)] {
        let now = start.plus(Micros::from_millis(after_ms));
        let payloads = vec![Bytes::from("w")];
        let proposed = node.replica.propose_at(now, Some(after_ms), payloads);
        assert_eq!(proposed, Ok(Index(first)));
        let clock = is_dated.then(|| Entry::clock(at(2, first - 1), after_ms));
        assert!(clock.iter().all(|entry| entry.unix_ms() == Some(after_ms)));
        let command = Entry::data(at(2, first), Bytes::from("w"));
        let expected = Output::Append(clock.into_iter().chain([command]).collect());
        assert_eq!(node.replica.drain()[0], expected);
    }
}
