//! V5: linearizable reads.

use super::*;

/// A serving primary that holds a fresh lease from `b`.
fn with_lease() -> Node {
    let mut node = serving_primary();
    let said = node.after(100);
    let Some(Output::Send(_, Message::Heartbeat { sequence, .. })) = said.last() else {
        panic!("expected a heartbeat: {said:?}");
    };
    let reply = Message::HeartbeatReply {
        epoch: Epoch(2),
        sequence: *sequence,
        durable: Index(2),
    };
    assert_eq!(node.hears(1, reply), []);
    node
}

#[test]
fn v5_a_read_under_a_lease_is_ready_at_the_commit_index() {
    let mut node = with_lease();
    let ticket = ReadTicket(1);
    assert_eq!(
        node.step(Input::Read(ticket)),
        [Output::ReadReady(ticket, Index(2))]
    );
}

#[test]
fn v5_without_leases_every_read_asks() {
    let mut node = with_lease();
    assert!(node.replica.read_lease() > node.now);
    node.replica.timing.leased_reads = false;
    assert_eq!(node.replica.read_lease(), Micros(0));
    let said = node.step(Input::Read(ReadTicket(1)));
    let answered = |output: &Output| matches!(output, Output::ReadReady(..));
    assert!(!said.iter().any(answered), "{said:?}");
}

#[test]
fn v5_a_read_without_a_lease_asks_at_once_and_waits_for_the_answer() {
    let mut node = serving_primary();
    let ticket = ReadTicket(1);
    let said = node.step(Input::Read(ticket));
    let [Output::Send(SessionId(1), Message::Heartbeat { sequence, .. })] = said.as_slice() else {
        panic!("expected a heartbeat to the synchronous node: {said:?}");
    };
    let reply = Message::HeartbeatReply {
        epoch: Epoch(2),
        sequence: *sequence,
        durable: Index(2),
    };
    assert_eq!(node.hears(1, reply), [Output::ReadReady(ticket, Index(2))]);
}

/// The round trip to the standby is longer than a lease.
#[test]
fn v5_a_read_between_far_places_is_answered_by_a_round_trip() {
    let mut node = serving_primary();
    let heartbeats = |said: &[Output]| -> Vec<u64> {
        let sequence = |output: &Output| match output {
            Output::Send(_, Message::Heartbeat { sequence, .. }) => Some(*sequence),
            _ => None,
        };
        said.iter().filter_map(sequence).collect()
    };
    let before = heartbeats(&node.after(100));
    node.after(50);
    let ticket = ReadTicket(1);
    let asked = heartbeats(&node.step(Input::Read(ticket)));
    node.after(500);
    let mut answers = |sequence: u64| {
        node.hears(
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
fn v5_a_read_does_not_outlive_the_lease() {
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
fn v5_a_primary_that_has_not_opened_its_epoch_answers_no_read() {
    let mut node = found("a").settled();
    node.comes_to_lead(&alone(2, "a"));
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
fn a_read_on_a_follower_is_refused() {
    let mut node = matched_follower();
    assert_eq!(
        node.step(Input::Read(ReadTicket(1))),
        [Output::ReadRefused(ReadTicket(1))]
    );
}

#[test]
fn reads_that_wait_are_refused_when_primacy_is_lost() {
    let mut node = serving_primary();
    node.step(Input::Read(ReadTicket(1)));
    let said = node.adopts(&bare(3, "b", &["a", "b"]));
    assert!(said.contains(&Output::ReadRefused(ReadTicket(1))));
}

#[test]
fn reads_that_wait_go_on_waiting_when_the_same_node_leads_the_next_epoch() {
    let mut node = serving_primary();
    node.step(Input::Read(ReadTicket(1)));
    let said = node.adopts(&paired(3, "a", &["c"]));
    assert!(!said.contains(&Output::ReadRefused(ReadTicket(1))));
}
