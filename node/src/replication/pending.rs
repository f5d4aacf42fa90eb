//! Client commands that are in the log but not yet committed.

use std::collections::VecDeque;

use standby_core::{Index, Position};
use standby_interface::ReplicationError;
use tokio::sync::oneshot;

use crate::limits::{UNCOMMITTED_BYTES, UNCOMMITTED_MAX, UNCOMMITTED_STALLED_DIVISOR};

/// The channel for a command's outcome.
pub type Reply<O> = oneshot::Sender<Result<(Position, O), ReplicationError>>;

/// An uncommitted command.
#[derive(Debug)]
struct Waiting<O> {
    index: Index,
    bytes: usize,
    reply: Reply<O>,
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
        let is_stalled = |oldest: &Waiting<O>| oldest.reply.is_closed();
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
        debug_assert!(self.waiting.back().is_none_or(|last| last.index < index));
        self.bytes += bytes;
        self.waiting.push_back(Waiting {
            index,
            bytes,
            reply,
        });
    }

    /// Removes the commands up to and including `index`.
    pub fn through(&mut self, index: Index) -> Vec<(Index, Reply<O>)> {
        let count = self.waiting.partition_point(|it| it.index <= index);
        let taken: Vec<_> = self.waiting.drain(..count).collect();
        self.bytes -= taken.iter().map(|it| it.bytes).sum::<usize>();
        taken.into_iter().map(|it| (it.index, it.reply)).collect()
    }

    /// Fails every command. Used when the node loses its role, so their outcomes are unknown.
    pub fn refuse_all(&mut self, refusal: &ReplicationError) {
        self.bytes = 0;
        for Waiting { reply, .. } in self.waiting.drain(..) {
            // The client may have disconnected.
            let _ = reply.send(Err(refusal.clone()));
        }
    }
}

#[cfg(test)]
mod tests;
