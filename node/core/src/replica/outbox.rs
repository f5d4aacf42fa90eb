//! The requests that a node has forwarded or is about to, until each has its outcome.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Bound::{Excluded, Unbounded};

use super::{Output, ReadTicket};
use crate::entry::{Entry, Position};
use crate::forward::limits::{MESSAGE_BYTES, WINDOW_BYTES};
use crate::forward::{Command, Failure, Message, Output as Settled, Ticket, origin};
use crate::ids::{Epoch, Index};
use crate::log_index::LogIndex;

/// One handshake with the primary of an epoch. Nothing that was sent before it is known to have
/// arrived.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Attachment {
    pub epoch: Epoch,
    pub attempt: u64,
}

#[derive(Debug, Default)]
pub(crate) struct Outbox {
    run: u64,
    attachment: Attachment,
    commands: BTreeMap<Ticket, Command>,
    last_ticket: Ticket,
    /// The commands up to here were sent in the current attachment.
    sent: Ticket,
    /// The size of those commands.
    sent_bytes: usize,
    /// The commands up to here were sent in some attachment.
    ever_sent: Ticket,
    /// Where the commands were seen in the log. Some of these entries may be truncated by now.
    logged: BTreeMap<Index, (Epoch, Ticket)>,
    reads: Reads,
}

/// Linearizable reads. One request is in flight at a time, and covers all that arrived before it.
#[derive(Debug, Default)]
struct Reads {
    queued: Vec<ReadTicket>,
    /// The last request's sequence number.
    sequence: u64,
    /// The reads of the request in flight.
    asked: Option<Vec<ReadTicket>>,
    /// Reads that wait for this node to commit an index, in ascending order.
    answered: VecDeque<(Index, Vec<ReadTicket>)>,
}

impl Reads {
    /// Returns every read to the queue, and forgets the request in flight.
    fn requeue(&mut self) {
        let answered = self.answered.drain(..).flat_map(|(_, reads)| reads);
        let asked = self.asked.take().into_iter().flatten();
        self.queued.extend(answered.chain(asked));
    }
}

impl Outbox {
    pub fn new(run: u64) -> Self {
        Self {
            run,
            ..Self::default()
        }
    }

    pub fn is_empty(&self) -> bool {
        self.commands.is_empty()
            && self.reads.queued.is_empty()
            && self.reads.answered.is_empty()
            && self.reads.asked.is_none()
    }

    pub fn add_command(&mut self, payload: &[u8], frees_space: bool) -> Ticket {
        self.last_ticket.0 += 1;
        let ticket = self.last_ticket;
        let command = Command {
            ticket,
            payload: origin::append(payload, self.run, ticket),
            frees_space,
        };
        self.commands.insert(ticket, command);
        ticket
    }

    pub fn add_read(&mut self, ticket: ReadTicket) {
        self.reads.queued.push(ticket);
    }

    /// Removes a command, and returns whether it was still waiting.
    pub fn remove(&mut self, ticket: Ticket) -> bool {
        let Some(command) = self.commands.remove(&ticket) else {
            return false;
        };
        if ticket <= self.sent {
            self.sent_bytes -= command.payload.len();
        }
        true
    }

    pub fn retain_reads(&mut self, is_awaited: impl Fn(ReadTicket) -> bool) {
        let reads = &mut self.reads;
        let answered = reads.answered.iter_mut().map(|(_, reads)| reads);
        for list in answered.chain(&mut reads.asked).chain([&mut reads.queued]) {
            list.retain(|ticket| is_awaited(*ticket));
        }
        reads.answered.retain(|(_, reads)| !reads.is_empty());
    }

    /// Starts over if `attachment` is new. The caller has committed an entry of its epoch, so every
    /// command that is still here failed in the earlier ones.
    pub fn attach(&mut self, attachment: Attachment) {
        if self.attachment != attachment {
            self.attachment = attachment;
            (self.sent, self.sent_bytes) = (Ticket(0), 0);
            self.reads.requeue();
        }
    }

    /// The next message to the primary.
    pub fn next_message(&mut self) -> Option<Message> {
        let reads = &mut self.reads;
        if reads.asked.is_none() && !reads.queued.is_empty() {
            reads.sequence += 1;
            reads.asked = Some(std::mem::take(&mut reads.queued));
            let sequence = reads.sequence;
            return Some(Message::Read { sequence });
        }
        let limit_bytes = WINDOW_BYTES.min(self.sent_bytes + MESSAGE_BYTES);
        let mut commands = Vec::new();
        for (ticket, command) in self.commands.range((Excluded(self.sent), Unbounded)) {
            if self.sent_bytes >= limit_bytes {
                break;
            }
            self.sent = *ticket;
            self.sent_bytes += command.payload.len();
            commands.push(command.clone());
        }
        self.ever_sent = self.ever_sent.max(self.sent);
        (!commands.is_empty()).then_some(Message::Commands {
            epoch: self.attachment.epoch,
            run: self.run,
            commands,
        })
    }

    /// Looks for this node's commands among `entries`, which are being appended to its log.
    pub fn appended(&mut self, entries: &[Entry]) {
        if self.commands.is_empty() {
            return;
        }
        for entry in entries {
            if let Some((run, ticket)) = origin::read(&entry.payload)
                && run == self.run
                && let Some(command) = self.commands.get(&ticket)
                && command.payload == entry.payload
            {
                let Position { epoch, index } = entry.position;
                self.logged.insert(index, (epoch, ticket));
            }
        }
    }

    /// Settles the commands that `log` holds up to `commit`.
    pub fn committed(&mut self, log: &LogIndex, commit: Index, outputs: &mut Vec<Output>) {
        while let Some(first) = self
            .logged
            .first_entry()
            .filter(|entry| *entry.key() <= commit)
        {
            let (index, (epoch, ticket)) = first.remove_entry();
            let survived = log.position_at(index) == Some(Position::new(epoch, index));
            if survived && self.remove(ticket) {
                outputs.push(Output::Forward(Settled::Committed(ticket, index)));
            }
        }
    }

    pub fn fail(&mut self, ticket: Ticket, failure: Failure, outputs: &mut Vec<Output>) {
        if self.remove(ticket) {
            outputs.push(Output::Forward(Settled::Failed(ticket, failure)));
        }
    }

    fn fail_through(&mut self, last: Ticket, failure: Failure, outputs: &mut Vec<Output>) {
        while let Some((&ticket, _)) = self.commands.range(..=last).next() {
            self.fail(ticket, failure, outputs);
        }
    }

    /// Fails the commands that a snapshot may contain.
    pub fn log_replaced(&mut self, outputs: &mut Vec<Output>) {
        self.logged.clear();
        self.fail_through(self.ever_sent, Failure::Unknown, outputs);
    }

    /// Fails every request, because no primary takes them. None may be in doubt.
    pub fn refuse_all(&mut self, outputs: &mut Vec<Output>) {
        self.fail_through(self.last_ticket, Failure::Unsupported, outputs);
        self.reads.requeue();
        outputs.extend(self.reads.queued.drain(..).map(Output::ReadRefused));
    }

    /// Records the primary's answer to the read request `sequence`.
    pub fn read_answered(&mut self, sequence: u64, commit: Index) {
        let reads = &mut self.reads;
        let is_current = sequence == reads.sequence;
        if let Some(asked) = reads.asked.take_if(|_| is_current) {
            reads.answered.push_back((commit, asked));
        }
    }

    /// Releases the reads whose index this node has committed.
    pub fn release_reads(&mut self, commit: Index, outputs: &mut Vec<Output>) {
        let answered = &mut self.reads.answered;
        while let Some((index, reads)) = answered.pop_front_if(|(index, _)| *index <= commit) {
            outputs.extend(reads.into_iter().map(|read| Output::ReadReady(read, index)));
        }
    }
}
