//! The primary's handling of forwarded requests (V14).

use super::*;
use crate::forward::{Command, Message as Forward, Refusal, Ticket};

fn commands(epoch: u64, run: u64, tickets: std::ops::RangeInclusive<u64>) -> Message {
    let command = |ticket| Command {
        ticket: Ticket(ticket),
        payload: Bytes::from_static(b"x"),
        frees_space: ticket == 2,
    };
    Message::Forward(Forward::Commands {
        epoch: Epoch(epoch),
        run,
        commands: tickets.map(command).collect(),
    })
}

/// Appends the queued commands, and returns how many there were.
fn append_all(node: &mut Node) -> u64 {
    let before = node.replica.log().last().index;
    let last = node.replica.append_forwarded(node.now, None, |_| Ok(()));
    node.replica.drain();
    last.map_or(0, |last| last.0 - before.0)
}

fn refused(ticket: u64, refusal: Refusal) -> Output {
    let refused = Forward::Refused {
        epoch: Epoch(2),
        ticket: Ticket(ticket),
        refusal,
    };
    send(1, Message::Forward(refused))
}

fn notice(commit: u64, read: Option<u64>) -> Output {
    let notice = Forward::Commit {
        epoch: Epoch(2),
        commit: Index(commit),
        read,
    };
    send(1, Message::Forward(notice))
}

#[test]
fn duplicates_are_dropped_across_connections_but_not_across_runs() {
    let mut node = serving_primary();
    node.receive(1, commands(2, 7, 1..=2));
    node.step(Input::Closed(SessionId(1)));
    let view = paired(2, "a", &["b"]);
    node.accept_follower(2, hello("b", &view, &[(1, 1), (2, 2)]));
    node.receive(2, commands(2, 7, 1..=3));
    assert_eq!(append_all(&mut node), 3);
    node.receive(2, commands(2, 8, 1..=1));
    node.receive(2, commands(2, 7, 3..=3));
    assert_eq!(append_all(&mut node), 1);
}

#[test]
fn command_is_appended_in_its_epoch_or_never() {
    let mut node = serving_primary();
    node.receive(1, commands(2, 7, 1..=1));
    let view = paired(3, "a", &["b"]);
    node.adopt(&view);
    node.receive(1, Message::Hello(hello("b", &view, &[(1, 1), (2, 2)])));
    node.receive(1, commands(2, 7, 2..=2));
    node.receive(1, commands(4, 7, 2..=2));
    assert_eq!(append_all(&mut node), 0);
    node.receive(1, commands(3, 7, 1..=2));
    assert_eq!(append_all(&mut node), 2);
}

#[test]
fn nothing_is_taken_before_the_handshake_or_after_stepping_down() {
    let mut node = serving_primary();
    node.step(Input::Accepted(SessionId(2)));
    node.receive(2, commands(2, 7, 1..=1));
    assert!(!node.replica.has_forwarded());
    node.receive(1, commands(2, 8, 1..=1));
    node.step(Input::StepDown(Epoch(2)));
    assert!(!node.replica.has_forwarded());
    assert_eq!(append_all(&mut node), 0);
}

#[test]
fn refused_command_is_not_appended_when_it_is_resent() {
    let mut node = serving_primary();
    node.receive(1, commands(2, 7, 1..=2));
    let full = Refusal::DiskFull {
        free_bytes: 1,
        needed_bytes: 2,
    };
    let admit = |command: &Command| command.frees_space.then_some(()).ok_or(full);
    let last = node.replica.append_forwarded(node.now, None, admit);
    assert_eq!(last, Some(Index(3)));
    assert!(node.replica.drain().contains(&refused(1, full)));
    node.receive(1, commands(2, 7, 1..=2));
    assert_eq!(append_all(&mut node), 0);
}

#[test]
fn queue_is_bounded() {
    let mut node = serving_primary();
    let outputs = node.receive(1, commands(2, 7, 1..=65_537));
    assert_eq!(outputs, [refused(65_537, Refusal::Overloaded)]);
}

#[test]
fn standby_is_sent_the_commit_index_while_it_has_commands() {
    let mut node = serving_primary();
    node.receive(1, commands(2, 7, 1..=1));
    append_all(&mut node);
    node.propose("local");
    node.durable(2, 4);
    assert!(node.acked(1, 2, 3).contains(&notice(3, None)));
    assert!(!node.acked(1, 2, 4).contains(&notice(4, None)));
}

#[test]
fn read_index_needs_a_lease_or_a_later_heartbeat() {
    let mut node = leasing_primary();
    let read = |sequence| Message::Forward(Forward::Read { sequence });
    assert!(!node.receive(1, read(1)).contains(&notice(2, Some(1))));
    let mut heartbeats = node
        .after(100)
        .into_iter()
        .filter_map(|output| match output {
            Output::Send(_, Message::Heartbeat { sequence, .. }) => Some(sequence),
            _ => None,
        });
    let reply = Message::HeartbeatReply {
        epoch: Epoch(2),
        sequence: heartbeats.next().expect("a heartbeat is sent"),
        durable: Index(2),
    };
    assert_eq!(node.receive(1, reply), [notice(2, Some(1))]);
    assert_eq!(node.receive(1, read(2)), [notice(2, Some(2))], "leased");
    node.after(1_000);
    assert!(!node.receive(1, read(3)).contains(&notice(2, Some(3))));
}
