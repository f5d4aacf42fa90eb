//! The forwarded requests that a primary has received in one epoch. They are dropped with the epoch,
//! so none is appended in a later one (V14).

use std::collections::BTreeMap;

use super::limits::{QUEUED_BYTES, QUEUED_MAX, RUNS_MAX};
use super::{Command, Refusal, Ticket};
use crate::ids::{Index, SessionId};

/// Where a request came from.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Sender {
    /// The primary's own outbox.
    Local,
    /// The follower on this connection.
    Peer(SessionId),
}

/// A request for the commit index that awaits proof of primacy (V5).
#[derive(Clone, Copy, Debug)]
pub(crate) struct Read {
    pub sequence: u64,
    /// The last heartbeat sent before it arrived.
    pub heartbeat: u64,
}

#[derive(Debug, Default)]
pub(crate) struct Inbox {
    /// The highest ticket received from each run. A run sends its commands in order on every
    /// connection, so a lower ticket is a duplicate or was abandoned.
    received: BTreeMap<u64, Ticket>,
    queue: Vec<(Sender, Command)>,
    queued_bytes: usize,
    /// Each sender's latest read request.
    pub reads: BTreeMap<Sender, Read>,
    /// The index of each follower's last command, while it is not committed.
    pub awaited: BTreeMap<SessionId, Index>,
}

impl Inbox {
    /// Records that `ticket` of `run` has arrived, and returns whether that is the first time.
    pub fn is_new(&mut self, run: u64, ticket: Ticket) -> Result<bool, Refusal> {
        if self.received.len() >= RUNS_MAX && !self.received.contains_key(&run) {
            return Err(Refusal::Overloaded);
        }
        let highest = self.received.entry(run).or_default();
        let is_new = ticket > *highest;
        *highest = ticket.max(*highest);
        Ok(is_new)
    }

    pub fn push(&mut self, sender: Sender, command: Command) -> Result<(), Refusal> {
        if self.queue.len() >= QUEUED_MAX || self.queued_bytes >= QUEUED_BYTES {
            return Err(Refusal::Overloaded);
        }
        self.queued_bytes += command.payload.len();
        self.queue.push((sender, command));
        Ok(())
    }

    pub fn has_commands(&self) -> bool {
        !self.queue.is_empty()
    }

    /// Removes the queued commands, in arrival order.
    pub fn take(&mut self) -> Vec<(Sender, Command)> {
        self.queued_bytes = 0;
        std::mem::take(&mut self.queue)
    }

    /// Forgets a closed connection. Its commands stay queued, because their copies on the next
    /// connection are dropped as duplicates.
    pub fn disconnect(&mut self, session: SessionId) {
        self.reads.remove(&Sender::Peer(session));
        self.awaited.remove(&session);
    }
}
