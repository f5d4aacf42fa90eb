//! The commit lock: one holder, a FIFO queue, and the holder's deadline.

use std::collections::VecDeque;
use std::time::Duration;

use crate::limits::LOCK_KEPT;

/// Identifies a connection or a pack within a term.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ClientId(pub u64);

/// The effects of a passed deadline.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Expired {
    /// A client that voted and did not finish in time. It must be disconnected.
    pub timed_out: Option<ClientId>,
    /// The waiter that now holds the lock.
    pub granted: Option<ClientId>,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Phase {
    /// Held for a client that is expected to vote: it has just left the queue, or is resolving
    /// conflicts.
    Kept { until: Duration },
    /// The server is working, so there is no deadline.
    Busy,
    /// The vote succeeded.
    Voted { until: Duration },
}

#[derive(Debug)]
struct Holder {
    client: ClientId,
    since: Duration,
    phase: Phase,
}

/// Lets one client at a time vote and commit. `now` is a monotonic time.
#[derive(Debug, Default)]
pub struct CommitLock {
    holder: Option<Holder>,
    waiting: VecDeque<ClientId>,
    paused: bool,
}

impl CommitLock {
    /// Takes the lock, or queues the client. A queued client calls again once it is granted the lock.
    pub fn acquire(&mut self, client: ClientId, now: Duration) -> bool {
        if self.holder.is_none() && !self.paused {
            self.grant(client, now);
        }
        let held = self.set_phase(client, Phase::Busy);
        if !held && !self.waiting.contains(&client) {
            self.waiting.push_back(client);
        }
        held
    }

    /// Returns false if `client` does not hold the lock.
    pub(super) fn set_phase(&mut self, client: ClientId, phase: Phase) -> bool {
        let holder = self.holder.as_mut().filter(|held| held.client == client);
        holder.map(|held| held.phase = phase).is_some()
    }

    /// Postpones the deadline of a kept lock, to at most `limit` after it was granted.
    pub(super) fn renew(&mut self, client: ClientId, deadline: Duration, limit: Duration) {
        if let Some(held) = self.holder.as_mut().filter(|held| held.client == client)
            && let Phase::Kept { until } = &mut held.phase
        {
            *until = deadline.min(held.since.saturating_add(limit)).max(*until);
        }
    }

    pub(super) fn has_voted(&self, client: ClientId) -> bool {
        (self.holder.as_ref())
            .is_some_and(|held| held.client == client && matches!(held.phase, Phase::Voted { .. }))
    }

    /// Releases the lock or leaves its queue. Returns the waiter that is granted the lock.
    pub fn release(&mut self, client: ClientId, now: Duration) -> Option<ClientId> {
        if self.holder.take_if(|held| held.client == client).is_none() {
            self.waiting.retain(|waiter| *waiter != client);
            return None;
        }
        if self.paused {
            return None;
        }
        let next = self.waiting.pop_front()?;
        self.grant(next, now);
        Some(next)
    }

    /// Takes the lock from a holder whose deadline has passed.
    pub fn expire(&mut self, now: Duration) -> Expired {
        let due = self.deadline().is_some_and(|deadline| deadline <= now);
        let Some(&Holder { client, .. }) = self.holder.as_ref().filter(|_| due) else {
            return Expired::default();
        };
        Expired {
            timed_out: self.has_voted(client).then_some(client),
            granted: self.release(client, now),
        }
    }

    /// When [`Self::expire`] next has an effect.
    pub fn deadline(&self) -> Option<Duration> {
        match self.holder.as_ref()?.phase {
            Phase::Kept { until } | Phase::Voted { until } => Some(until),
            Phase::Busy => None,
        }
    }

    /// Stops granting the lock, before a step-down. The holder may still finish.
    pub fn pause(&mut self) {
        self.paused = true;
    }

    /// The holder, and when it got the lock.
    pub fn holder(&self) -> Option<(ClientId, Duration)> {
        self.holder.as_ref().map(|held| (held.client, held.since))
    }

    /// The number of clients in the lock's queue.
    pub fn waiting(&self) -> usize {
        self.waiting.len()
    }

    fn grant(&mut self, client: ClientId, now: Duration) {
        self.holder = Some(Holder {
            client,
            since: now,
            phase: Phase::Kept {
                until: now + LOCK_KEPT,
            },
        });
    }
}
