//! A node's own forwarded requests (V14).

use super::*;
use crate::forward::{Command, Failure, Message as Forward, Output as Settled, Refusal, Ticket};

const PRIMARY: u64 = 9;

impl Node {
    /// Forwards a command, and returns the commands that are sent.
    fn forward(&mut self, payload: &[u8]) -> Vec<(Epoch, Command)> {
        self.replica.forward(payload, false);
        sent(&self.step(Input::Tick))
    }

    /// Receives `entries` after the end of the log, and syncs them.
    fn replicate(&mut self, session: u64, entries: Vec<Entry>, commit: u64) -> Vec<Output> {
        let append = Message::Append {
            epoch: self.replica.epoch(),
            previous: self.replica.log().last(),
            entries,
            commit: Index(commit),
        };
        let mut outputs = self.receive(session, append);
        outputs.extend(self.step(Input::Durable(self.replica.log().last())));
        outputs
    }

    fn answered(&mut self, message: Forward) -> Vec<Output> {
        self.receive(PRIMARY, Message::Forward(message))
    }

    /// Follows `c` in epoch 3 on connection 10, whose log continues after `start`.
    fn fail_over(&mut self, start: Position) -> Vec<Output> {
        self.step(Input::Closed(SessionId(PRIMARY)));
        let mut outputs = self.adopt(&paired(3, "c", &["b"]));
        outputs.extend(self.welcomed(10, 3, start));
        outputs
    }
}

fn recovered_follower() -> Node {
    let builder = recovered_node("b").log(&[(1, 1), (2, 2)]).applied(2);
    let mut node = builder.settled();
    node.adopt(&paired(2, "a", &["b"]));
    node
}

/// `b` follows `a` in epoch 2, and has committed `1@1 2@2`.
fn follower() -> Node {
    let mut node = recovered_follower();
    node.welcomed(PRIMARY, 2, at(2, 2));
    node
}

fn sent(outputs: &[Output]) -> Vec<(Epoch, Command)> {
    let mut all = Vec::new();
    for output in outputs {
        if let Output::Send(_, Message::Forward(message)) = output
            && let Forward::Commands {
                epoch, commands, ..
            } = message
        {
            all.extend(commands.iter().map(|command| (*epoch, command.clone())));
        }
    }
    all
}

fn settled(outputs: &[Output]) -> Vec<Settled> {
    let settled = outputs.iter().filter_map(|output| match output {
        Output::Forward(settled) => Some(*settled),
        _ => None,
    });
    settled.collect()
}

fn logged(epoch: u64, index: u64, command: &Command) -> Entry {
    Entry::data(at(epoch, index), command.payload.clone())
}

fn read_request(session: u64, sequence: u64) -> Output {
    send(session, Message::Forward(Forward::Read { sequence }))
}

fn notice(commit: u64, read: Option<u64>) -> Forward {
    Forward::Commit {
        epoch: Epoch(2),
        commit: Index(commit),
        read,
    }
}

#[test]
fn command_is_settled_just_before_its_commit() {
    let mut node = follower();
    let (epoch, command) = node.forward(b"put").remove(0);
    assert_eq!(epoch, Epoch(2));
    let outputs = node.replicate(PRIMARY, vec![logged(2, 3, &command)], 2);
    assert_eq!(settled(&outputs), []);
    let committed = Output::Forward(Settled::Committed(Ticket(1), Index(3)));
    let outputs = node.answered(notice(3, None));
    assert_eq!(outputs, [committed, Output::Commit(Index(3))]);
}

#[test]
fn value_that_imitates_an_origin_settles_nothing() {
    let mut node = follower();
    let (_, command) = node.forward(b"put").remove(0);
    let imitation = [b"other".as_slice(), &command.payload].concat();
    let entry = Entry::data(at(2, 3), imitation.into());
    assert_eq!(settled(&node.replicate(PRIMARY, vec![entry], 3)), []);
}

#[test]
fn command_is_resent_after_a_reconnect_unless_it_was_abandoned() {
    let mut node = follower();
    node.forward(b"abandoned");
    let kept = node.forward(b"kept");
    node.replica.abandon_forwarded(Ticket(1));
    node.step(Input::Closed(SessionId(PRIMARY)));
    assert_eq!(sent(&node.welcomed(10, 2, at(2, 2))), kept);
}

#[test]
fn commands_in_doubt_wait_for_the_next_epochs_first_commit() {
    let mut node = follower();
    let (_, survivor) = node.forward(b"survivor").remove(0);
    let (_, lost) = node.forward(b"lost").remove(0);
    assert_eq!(sent(&node.fail_over(at(2, 2))), []);
    assert_eq!(node.forward(b"later"), []);
    let entries = vec![logged(2, 3, &survivor), Entry::open(at(3, 4))];
    assert_eq!(sent(&node.replicate(10, entries, 2)), []);
    let outputs = node.replicate(10, Vec::new(), 4);
    assert_eq!(settled(&outputs), [Settled::Committed(Ticket(1), Index(3))]);
    let resent = sent(&outputs);
    assert_eq!(resent.len(), 2);
    assert_eq!(resent[0], (Epoch(3), lost));
    assert_eq!(resent[1].1.ticket, Ticket(3));
}

#[test]
fn truncated_command_is_sent_again() {
    let mut node = follower();
    let (_, command) = node.forward(b"put").remove(0);
    node.replicate(PRIMARY, vec![logged(2, 3, &command)], 2);
    node.fail_over(at(2, 2));
    let outputs = node.replicate(10, vec![Entry::open(at(3, 3))], 3);
    assert_eq!(settled(&outputs), []);
    assert_eq!(sent(&outputs), [(Epoch(3), command)]);
}

#[test]
fn promoted_node_appends_only_the_commands_that_its_log_lacks() {
    let mut node = follower();
    let (_, survivor) = node.forward(b"survivor").remove(0);
    let (_, lost) = node.forward(b"lost").remove(0);
    node.replicate(PRIMARY, vec![logged(2, 3, &survivor)], 2);
    node.become_primary(&alone(4, "b"));
    assert!(!node.replica.has_forwarded(), "both are still in doubt");
    let committed = |ticket, index| [Settled::Committed(Ticket(ticket), Index(index))];
    assert_eq!(settled(&node.durable(4, 5)), committed(1, 3));
    node.replica.append_forwarded(node.now, None, |_| Ok(()));
    let append = Output::Append(vec![logged(4, 6, &lost)]);
    assert_eq!(node.replica.drain(), [append]);
    assert_eq!(settled(&node.durable(4, 6)), committed(2, 6));
}

#[test]
fn snapshot_makes_only_sent_commands_unknown() {
    let mut node = follower();
    node.forward(b"sent");
    node.step(Input::Closed(SessionId(PRIMARY)));
    node.forward(b"held");
    let outputs = node.step(Input::SnapshotInstalled(at(2, 50)));
    let unknown = Settled::Failed(Ticket(1), Failure::Unknown);
    assert_eq!(settled(&outputs), [unknown]);
    let resent = sent(&node.welcomed(10, 2, at(2, 50)));
    assert_eq!((resent.len(), resent[0].1.ticket), (1, Ticket(2)));
}

#[test]
fn refusal_counts_only_in_its_epoch() {
    let mut node = follower();
    node.forward(b"put");
    let refused = |epoch| Forward::Refused {
        epoch: Epoch(epoch),
        ticket: Ticket(1),
        refusal: Refusal::Overloaded,
    };
    assert_eq!(node.answered(refused(1)), []);
    let failed = Settled::Failed(Ticket(1), Failure::Refused(Refusal::Overloaded));
    assert_eq!(settled(&node.answered(refused(2))), [failed]);
}

#[test]
fn node_that_is_never_promoted_does_not_forward() {
    let mut replica = Replica::never_promoted(recovered_node("r").start, Micros(0));
    let ticket = replica.forward(b"put", false);
    replica.step(Micros(0), Input::Tick);
    let failed = Settled::Failed(ticket, Failure::Unsupported);
    assert_eq!(settled(&replica.drain()), [failed]);
}

#[test]
fn large_commands_wait_for_earlier_ones_to_commit() {
    let mut node = follower();
    let large = vec![0; 5 << 20];
    let (_, first) = node.forward(&large).remove(0);
    assert_eq!(node.forward(&large).len(), 1);
    assert_eq!(node.forward(b"small"), []);
    let outputs = node.replicate(PRIMARY, vec![logged(2, 3, &first)], 3);
    assert_eq!(sent(&outputs)[0].1.ticket, Ticket(3));
}

#[test]
fn reads_share_a_request_and_wait_for_its_index() {
    let mut node = follower();
    let mut read = |ticket| node.step(Input::ForwardRead(ReadTicket(ticket)));
    assert_eq!(read(1), [read_request(PRIMARY, 1)]);
    assert_eq!((read(2), read(3)), (vec![], vec![]));
    let ready = |ticket, index| Output::ReadReady(ReadTicket(ticket), Index(index));
    let outputs = node.answered(notice(2, Some(1)));
    assert_eq!(outputs, [read_request(PRIMARY, 2), ready(1, 2)]);
    assert_eq!(node.answered(notice(3, Some(2))), []);
    let outputs = node.replicate(PRIMARY, entries(2, at(2, 2), 3), 3);
    assert!(
        outputs.ends_with(&[ready(2, 3), ready(3, 3)]),
        "{outputs:?}"
    );
}

#[test]
fn read_is_repeated_after_a_reconnect_and_ignores_the_earlier_answer() {
    let mut node = follower();
    node.step(Input::ForwardRead(ReadTicket(1)));
    node.step(Input::ForwardRead(ReadTicket(2)));
    node.replica.retain_reads(|ticket| ticket != ReadTicket(1));
    node.step(Input::Closed(SessionId(PRIMARY)));
    let outputs = node.welcomed(10, 2, at(2, 2));
    assert!(outputs.contains(&read_request(10, 2)), "{outputs:?}");
    let mut answer = |sequence| node.receive(10, Message::Forward(notice(2, Some(sequence))));
    assert_eq!(answer(1), []);
    assert_eq!(answer(2), [Output::ReadReady(ReadTicket(2), Index(2))]);
}
