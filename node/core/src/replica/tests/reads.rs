//! V5: linearizable reads.

use super::*;

/// A serving primary that holds a fresh lease from `b`.
fn with_lease() -> Node {
    let mut node = leasing_primary();
    let outputs = node.after(100);
    let Some(Output::Send(_, Message::Heartbeat { sequence, .. })) = outputs.last() else {
        panic!("expected a heartbeat: {outputs:?}");
    };
    let reply = Message::HeartbeatReply {
        epoch: Epoch(2),
        sequence: *sequence,
        durable: Index(2),
    };
    assert_eq!(node.receive(1, reply), []);
    node
}

#[test]
fn v5_leased_read_is_ready_at_the_commit_index() {
    let mut node = with_lease();
    let ticket = ReadTicket(1);
    assert_eq!(
        node.step(Input::Read(ticket)),
        [Output::ReadReady(ticket, Index(2))]
    );
}

/// The connection and the sequence number of each heartbeat among `outputs`.
fn heartbeats_in(outputs: &[Output]) -> Vec<(u64, u64)> {
    let heartbeat = |output: &Output| match output {
        Output::Send(session, Message::Heartbeat { sequence, .. }) => Some((session.0, *sequence)),
        _ => None,
    };
    outputs.iter().filter_map(heartbeat).collect()
}

fn ready_in(outputs: &[Output]) -> Vec<u64> {
    let ready = |output: &Output| match output {
        Output::ReadReady(ticket, _) => Some(ticket.0),
        _ => None,
    };
    outputs.iter().filter_map(ready).collect()
}

/// Answers the only heartbeat among `outputs`.
fn confirm(node: &mut Node, outputs: &[Output]) -> Vec<Output> {
    let [(session, sequence)] = heartbeats_in(outputs)[..] else {
        panic!("expected one heartbeat: {outputs:?}");
    };
    let reply = Message::HeartbeatReply {
        epoch: Epoch(2),
        sequence,
        durable: Index(2),
    };
    node.receive(session, reply)
}

#[test]
fn v5_without_leases_every_read_needs_a_round_trip_and_no_timer() {
    let mut node = serving_primary();
    for ticket in 1..=3 {
        let asked = node.step(Input::Read(ReadTicket(ticket)));
        assert_eq!(ready_in(&asked), []);
        let ready = Output::ReadReady(ReadTicket(ticket), Index(2));
        assert_eq!(confirm(&mut node, &asked), [ready]);
        assert_eq!(node.replica.read_lease(), Micros(0));
    }
}

#[test]
fn v5_reads_that_arrive_during_a_round_trip_share_the_next() {
    let mut node = serving_primary();
    node.replica.step(node.now, Input::Read(ReadTicket(1)));
    let first = node.step(Input::Read(ReadTicket(2)));
    assert_eq!(node.step(Input::Read(ReadTicket(3))), []);
    assert_eq!(node.step(Input::ForwardRead(ReadTicket(4))), []);
    let second = confirm(&mut node, &first);
    assert_eq!(ready_in(&second), [1, 2]);
    let last = confirm(&mut node, &second);
    assert_eq!(
        (ready_in(&last), heartbeats_in(&last)),
        (vec![3, 4], vec![])
    );
}

#[test]
fn v5_only_awaited_nodes_are_asked_to_confirm() {
    let mut node = serving_primary();
    let view = paired(2, "a", &["b"]);
    node.accept_follower(2, hello("c", &view, &[(1, 1)]));
    let to_standby = node.step(Input::Read(ReadTicket(1)));
    let to_pending_standby = node.push_view(&view, &["c"], false);
    assert_eq!(confirm(&mut node, &to_standby), []);
    assert_eq!(ready_in(&confirm(&mut node, &to_pending_standby)), [1]);
}

#[test]
fn v5_unanswered_round_trip_is_repeated_after_a_handshake_or_by_the_next_heartbeat() {
    let mut node = serving_primary();
    node.step(Input::Read(ReadTicket(1)));
    let again = node.accept_follower(2, hello("b", &paired(2, "a", &["b"]), &[(1, 1), (2, 2)]));
    assert_eq!(ready_in(&confirm(&mut node, &again)), [1]);
    node.step(Input::Read(ReadTicket(2)));
    let periodic = node.after(100);
    assert_eq!(ready_in(&confirm(&mut node, &periodic)), [2]);
}

#[test]
fn v5_read_does_not_wait_for_writes_that_commit_during_its_round_trip() {
    let mut node = serving_primary();
    let asked = node.step(Input::Read(ReadTicket(1)));
    node.propose("w");
    node.durable(2, 3);
    node.acked(1, 2, 3);
    assert_eq!(node.replica.commit(), Index(3));
    let ready = Output::ReadReady(ReadTicket(1), Index(2));
    assert_eq!(confirm(&mut node, &asked), [ready]);
}

#[test]
fn v5_unleased_read_sends_a_heartbeat_and_awaits_the_reply() {
    let mut node = serving_primary();
    let ticket = ReadTicket(1);
    let outputs = node.step(Input::Read(ticket));
    let [Output::Send(SessionId(1), Message::Heartbeat { sequence, .. })] = outputs.as_slice()
    else {
        panic!("expected a heartbeat to the synchronous node: {outputs:?}");
    };
    let reply = Message::HeartbeatReply {
        epoch: Epoch(2),
        sequence: *sequence,
        durable: Index(2),
    };
    assert_eq!(
        node.receive(1, reply),
        [Output::ReadReady(ticket, Index(2))]
    );
}

/// The round trip to the standby is longer than a lease.
#[test]
fn v5_read_succeeds_when_the_round_trip_exceeds_the_lease() {
    let mut node = leasing_primary();
    let heartbeats = |outputs: &[Output]| -> Vec<u64> {
        let sequence = |output: &Output| match output {
            Output::Send(_, Message::Heartbeat { sequence, .. }) => Some(*sequence),
            _ => None,
        };
        outputs.iter().filter_map(sequence).collect()
    };
    let before = heartbeats(&node.after(100));
    node.after(50);
    let ticket = ReadTicket(1);
    let asked = heartbeats(&node.step(Input::Read(ticket)));
    node.after(500);
    let mut answers = |sequence: u64| {
        node.receive(
            1,
            Message::HeartbeatReply {
                epoch: Epoch(2),
                sequence,
                durable: Index(2),
            },
        )
    };
    assert_eq!(answers(before[0]), [], "this heartbeat predates the read");
    assert_eq!(answers(asked[0]), [Output::ReadReady(ticket, Index(2))]);
}

#[test]
fn v5_expired_lease_answers_no_read() {
    let mut node = with_lease();
    node.after(400);
    assert!(
        !node
            .step(Input::Read(ReadTicket(1)))
            .iter()
            .any(|o| matches!(o, Output::ReadReady(..)))
    );
}

#[test]
fn v5_reads_wait_for_the_opening_entry_to_commit() {
    let mut node = recovered_node("a").settled();
    node.become_primary(&alone(2, "a"));
    assert_eq!(node.step(Input::Read(ReadTicket(1))), []);
    assert_eq!(
        node.durable(2, 2),
        [
            Output::Commit(Index(2)),
            Output::ReadReady(ReadTicket(1), Index(2))
        ]
    );
}

#[test]
fn read_on_a_follower_is_refused() {
    let mut node = matched_follower();
    assert_eq!(
        node.step(Input::Read(ReadTicket(1))),
        [Output::ReadRefused(ReadTicket(1))]
    );
}

#[test]
fn pending_reads_are_refused_when_primacy_is_lost() {
    let mut node = serving_primary();
    node.step(Input::Read(ReadTicket(1)));
    let outputs = node.adopt(&bare(3, "b", &["a", "b"]));
    assert!(outputs.contains(&Output::ReadRefused(ReadTicket(1))));
}

#[test]
fn pending_reads_survive_an_epoch_change_with_the_same_primary() {
    let mut node = serving_primary();
    node.step(Input::Read(ReadTicket(1)));
    let outputs = node.adopt(&paired(3, "a", &["c"]));
    assert!(!outputs.contains(&Output::ReadRefused(ReadTicket(1))));
}

#[test]
fn abandoned_reads_are_dropped_while_they_await_their_proof() {
    let mut node = leasing_primary();
    node.after(1_000);
    let asked = node.step(Input::Read(ReadTicket(1)));
    node.step(Input::Read(ReadTicket(2)));
    node.replica.retain_reads(|ticket| ticket == ReadTicket(2));
    assert_eq!(ready_in(&confirm(&mut node, &asked)), [2]);
}
