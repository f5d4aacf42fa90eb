//! Client commands queued for the driver. They accumulate while earlier batches are being written,
//! so that many share one write and one driver wakeup.

use bytes::Bytes;
use parking_lot::Mutex;

use super::pending::Reply;

/// A command and the channel for its outcome.
pub type Proposal<O> = (Bytes, Reply<O>);

/// The queue of client commands. The in-flight limits bound it on entry, and
/// [`Proposals::prune_abandoned`] removes the commands of clients that are gone.
#[derive(Debug)]
pub struct Proposals<O> {
    waiting: Mutex<Vec<Proposal<O>>>,
    /// Commands to forward, each with whether it frees space.
    forwarded: Mutex<Vec<(Proposal<O>, bool)>>,
}

impl<O> Default for Proposals<O> {
    fn default() -> Self {
        Self {
            waiting: Mutex::new(Vec::new()),
            forwarded: Mutex::new(Vec::new()),
        }
    }
}

impl<O> Proposals<O> {
    /// Adds a command. Returns `true` if the queue was empty, in which case the caller must wake
    /// the driver.
    #[must_use]
    pub fn add(&self, proposal: Proposal<O>) -> bool {
        let mut waiting = self.waiting.lock();
        waiting.push(proposal);
        waiting.len() == 1
    }

    /// Like [`Proposals::add`], for a command that is forwarded to the primary.
    #[must_use]
    pub fn add_forwarded(&self, proposal: Proposal<O>, frees_space: bool) -> bool {
        let mut forwarded = self.forwarded.lock();
        forwarded.push((proposal, frees_space));
        forwarded.len() == 1
    }

    /// Removes all commands to forward, in arrival order, or none if there are fewer than `min`.
    pub fn take_forwarded(&self, min: usize) -> Vec<(Proposal<O>, bool)> {
        let mut forwarded = self.forwarded.lock();
        if forwarded.len() < min {
            return Vec::new();
        }
        std::mem::take(&mut *forwarded)
    }

    /// Drops the commands whose clients are no longer waiting.
    pub fn prune_abandoned(&self) {
        self.waiting.lock().retain(|(_, reply)| !reply.is_closed());
    }

    /// Removes all commands, in arrival order.
    pub fn take(&self) -> Vec<Proposal<O>> {
        std::mem::take(&mut *self.waiting.lock())
    }
}

#[cfg(test)]
mod tests;
