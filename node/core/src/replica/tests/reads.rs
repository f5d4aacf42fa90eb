//! V5: linearizable reads.

use super::*;

/// A serving primary that holds a fresh lease from `b`.
fn with_lease() -> Node {
    let mut node = serving_primary();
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

#[test]
fn v5_without_leases_every_read_needs_a_round_trip() {
    let mut node = with_lease();
    assert!(node.replica.read_lease() > node.now);
    node.replica.timing.leased_reads = false;
    assert_eq!(node.replica.read_lease(), Micros(0));
    let outputs = node.step(Input::Read(ReadTicket(1)));
    let answered = |output: &Output| matches!(output, Output::ReadReady(..));
    assert!(!outputs.iter().any(answered), "{outputs:?}");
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
    let mut node = serving_primary();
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
