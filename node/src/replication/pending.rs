//! Client commands that are in the log but not yet committed.

use std::collections::VecDeque;
use std::time::Duration;

use standby_core::{Index, Position};
use standby_interface::ReplicationError;
use tokio::sync::oneshot;
use tokio::time::Instant;

use crate::limits::{
    PROPOSAL_TIMEOUT_MS, UNCOMMITTED_BYTES, UNCOMMITTED_MAX, UNCOMMITTED_STALLED_DIVISOR,
};

/// The channel for a command's outcome.
pub type Reply<O> = oneshot::Sender<Result<(Position, O), ReplicationError>>;

/// The channel for the end of a read barrier.
pub type ReadReply = oneshot::Sender<Result<(), ReplicationError>>;

/// An uncommitted command.
#[derive(Debug)]
struct Waiting<O> {
    index: Index,
    bytes: usize,
    client: Client<O>,
}

#[derive(Debug)]
enum Client<O> {
    Local(Reply<O>),
    /// The node that forwarded the command answers its client, which has timed out by this time.
    Forwarded(Instant),
}

impl<O> Client<O> {
    fn is_gone(&self) -> bool {
        match self {
            Self::Local(reply) => reply.is_closed(),
            Self::Forwarded(deadline) => *deadline <= Instant::now(),
        }
    }
}

/// Uncommitted commands, in index order.
#[derive(Debug)]
pub struct Pending<O> {
    waiting: VecDeque<Waiting<O>>,
    bytes: usize,
}

impl<O> Default for Pending<O> {
    fn default() -> Self {
        Self {
            waiting: VecDeque::new(),
            bytes: 0,
        }
    }
}

impl<O> Pending<O> {
    /// Whether more commands may be appended on a disk of `disk_bytes`. While commits are stalled,
    /// every client retry grows the log. That could fill a small disk, and freeing space itself
    /// needs space.
    pub fn has_capacity(&self, disk_bytes: u64) -> bool {
        let is_stalled = |oldest: &Waiting<O>| oldest.client.is_gone();
        let max_bytes = if self.waiting.front().is_some_and(is_stalled) {
            let share = usize::try_from(disk_bytes / UNCOMMITTED_STALLED_DIVISOR);
            share.map_or(UNCOMMITTED_BYTES, |share| share.min(UNCOMMITTED_BYTES))
        } else {
            UNCOMMITTED_BYTES
        };
        self.waiting.len() < UNCOMMITTED_MAX && self.bytes < max_bytes
    }

    /// Adds a command of size `bytes` at `index`, which must be the highest so far.
    pub fn push(&mut self, index: Index, bytes: usize, reply: Reply<O>) {
        self.add(index, bytes, Client::Local(reply));
    }

    /// Like [`Pending::push`], for a forwarded command.
    pub fn push_forwarded(&mut self, index: Index, bytes: usize) {
        let deadline = Instant::now() + Duration::from_millis(PROPOSAL_TIMEOUT_MS);
        self.add(index, bytes, Client::Forwarded(deadline));
    }

    fn add(&mut self, index: Index, bytes: usize, client: Client<O>) {
        debug_assert!(self.waiting.back().is_none_or(|last| last.index < index));
        self.bytes += bytes;
        self.waiting.push_back(Waiting {
            index,
            bytes,
            client,
        });
    }

    /// Whether a command is at or before `index`.
    pub fn starts_by(&self, index: Index) -> bool {
        self.waiting
            .front()
            .is_some_and(|waiting| waiting.index <= index)
    }

    /// Removes the commands up to and including `index`, and returns the local clients among them.
    pub fn through(&mut self, index: Index) -> Vec<(Index, Reply<O>)> {
        let count = self
            .waiting
            .partition_point(|waiting| waiting.index <= index);
        let taken: Vec<_> = self.waiting.drain(..count).collect();
        self.bytes -= taken.iter().map(|waiting| waiting.bytes).sum::<usize>();
        let local = |waiting: Waiting<O>| match waiting.client {
            Client::Local(reply) => Some((waiting.index, reply)),
            Client::Forwarded(_) => None,
        };
        taken.into_iter().filter_map(local).collect()
    }

    /// Fails every command. Used when the node loses its role, so their outcomes are unknown.
    pub fn refuse_all(&mut self, refusal: &ReplicationError) {
        for (_, reply) in self.through(Index(u64::MAX)) {
            // The client may have disconnected.
            let _ = reply.send(Err(refusal.clone()));
        }
    }
}

#[cfg(test)]
mod tests;
