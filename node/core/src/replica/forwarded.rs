//! The primary's side of forwarding: it appends each command once, in the epoch that it was sent
//! for (V14), and names its commit index for reads (V5).

use crate::forward::inbox::{Read, Sender};
use crate::forward::{Command, Message as Forward, Refusal, Ticket};
use crate::ids::{Epoch, Index, Micros};
use crate::message::Message;

use super::{Mutant, Output, Replica, Role};

impl Replica {
    pub(super) fn on_forwarded(&mut self, sender: Sender, message: Forward) {
        match message {
            Forward::Commands {
                epoch,
                run,
                commands,
            } => {
                for command in commands {
                    let ticket = command.ticket;
                    if let Err(refusal) = self.queue_forwarded(sender, epoch, run, command) {
                        self.refuse_forwarded(sender, ticket, refusal);
                    }
                }
            }
            Forward::Read { sequence } if self.takes_requests_of(sender) => {
                if let Role::Primary(primary) = &mut self.role {
                    let read = Read {
                        sequence,
                        heartbeat: primary.heartbeat_sequence,
                    };
                    primary.inbox.reads.insert(sender, read);
                }
                self.answer_reads();
            }
            _ => {}
        }
    }

    /// Whether this node serves as primary, and has matched the sender's log in this epoch. Other
    /// requests get no reply: their sender repeats them after its next handshake.
    fn takes_requests_of(&self, sender: Sender) -> bool {
        let Role::Primary(primary) = &self.role else {
            return false;
        };
        let is_matched = match sender {
            Sender::Local => true,
            Sender::Peer(session) => primary.peers.contains_key(&session),
        };
        is_matched && !primary.stepped_down
    }

    fn queue_forwarded(
        &mut self,
        sender: Sender,
        epoch: Epoch,
        run: u64,
        command: Command,
    ) -> Result<(), Refusal> {
        let is_current = epoch == self.epoch() && self.takes_requests_of(sender);
        let unchecked = (epoch < self.epoch() && self.has(Mutant::ForwardedInLaterEpoch))
            || (is_current && self.has(Mutant::ForwardedDuplicateKept));
        let Role::Primary(primary) = &mut self.role else {
            return Ok(());
        };
        if unchecked || (is_current && primary.inbox.is_new(run, command.ticket)?) {
            primary.inbox.push(sender, command)?;
        }
        Ok(())
    }

    /// Whether forwarded commands are waiting for [`Replica::append_forwarded`].
    #[must_use]
    pub fn has_forwarded(&self) -> bool {
        matches!(&self.role, Role::Primary(it) if !it.stepped_down && it.inbox.has_commands())
    }

    /// Appends the forwarded commands that `admit` lets through, as [`Replica::propose_at`] does,
    /// and refuses the others. Returns the index of the last one.
    pub fn append_forwarded(
        &mut self,
        now: Micros,
        unix_ms: Option<u64>,
        mut admit: impl FnMut(&Command) -> Result<(), Refusal>,
    ) -> Option<Index> {
        let queued = match &mut self.role {
            Role::Primary(primary) if !primary.stepped_down => primary.inbox.take(),
            _ => return None,
        };
        let mut senders = Vec::new();
        let mut payloads = Vec::new();
        for (sender, command) in queued {
            if let Err(refusal) = admit(&command) {
                self.refuse_forwarded(sender, command.ticket, refusal);
            } else {
                senders.push(sender);
                payloads.push(command.payload);
            }
        }
        if payloads.is_empty() {
            return None;
        }
        let first = self.propose_at(now, unix_ms, payloads).ok()?;
        if let Role::Primary(primary) = &mut self.role {
            for (sender, index) in senders.into_iter().zip(first.0..) {
                // Other followers get an entry only once it is committed, with the commit index.
                if let Sender::Peer(session) = sender
                    && let Some(peer) = primary.peers.get(&session)
                    && primary.wait_for.contains(&peer.node)
                {
                    primary.inbox.awaited.insert(session, Index(index));
                }
            }
        }
        Some(self.log.last().index)
    }

    /// Answers the read requests that arrived before the heartbeat `proven` was sent; all of them
    /// if it is `None`, because the lease holds.
    pub(super) fn answer_forwarded_reads(&mut self, proven: Option<u64>) {
        let Role::Primary(primary) = &mut self.role else {
            return;
        };
        let is_proven =
            |_: &Sender, read: &mut Read| proven.is_none_or(|proven| proven > read.heartbeat);
        let ready: Vec<_> = primary.inbox.reads.extract_if(.., is_proven).collect();
        for (sender, read) in ready {
            self.reply(sender, self.commit_notice(Some(read.sequence)));
        }
    }

    /// Sends the commit index to the followers whose clients wait for it. The log stream would hold
    /// it back for entries to carry it.
    pub(super) fn notify_forwarders(&mut self) {
        let notice = self.commit_notice(None);
        let commit = self.commit;
        let Role::Primary(primary) = &mut self.role else {
            return;
        };
        primary.inbox.awaited.retain(|session, last| {
            let message = Message::Forward(notice.clone());
            self.outputs.push(Output::Send(*session, message));
            *last > commit
        });
    }

    fn commit_notice(&self, read: Option<u64>) -> Forward {
        Forward::Commit {
            epoch: self.epoch(),
            commit: self.commit,
            read,
        }
    }

    fn refuse_forwarded(&mut self, sender: Sender, ticket: Ticket, refusal: Refusal) {
        let refused = Forward::Refused {
            epoch: self.epoch(),
            ticket,
            refusal,
        };
        self.reply(sender, refused);
    }

    fn reply(&mut self, to: Sender, message: Forward) {
        match to {
            Sender::Local => self.on_forward_reply(&message),
            Sender::Peer(session) => self
                .outputs
                .push(Output::Send(session, Message::Forward(message))),
        }
    }
}
