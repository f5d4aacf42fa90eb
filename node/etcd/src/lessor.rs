//! Tracks lease deadlines. They exist only in the primary's memory, because renewals are not
//! logged. A new primary gives every lease its full TTL plus a grace period, so a lease never
//! expires early. A process that stays primary in the next epoch keeps its deadlines.
//!
//! The caller supplies the time, and revokes expired leases through the log.

use std::collections::{BTreeSet, HashMap};

use parking_lot::Mutex;
use standby_core::{Epoch, Micros};
use tokio::sync::Notify;

use crate::limits::{
    LEASE_EXPIRIES_PER_S, LEASE_EXPIRY_RETRY_MS, LEASE_PROMOTION_GRACE_MS, LEASE_PROOF_GAP_MS,
};
use crate::state::{Changed, Grant, LeaseChanges, ReadView};

/// The result of a renewal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Renewal {
    /// The lease was reset to its TTL, given in seconds.
    Renewed(i64),
    /// There is no such lease.
    Unknown,
    /// The lease has expired but is not revoked yet. The caller must wait for the outcome.
    Expired,
    /// This node is not the primary.
    NotPrimary,
}

/// An expired lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Expired {
    /// The lease ID.
    pub id: i64,
    /// Index of the entry that granted it.
    pub granted_index: u64,
    /// The epoch in which it expired. Its revocation takes effect only in that epoch.
    pub epoch: Epoch,
}

#[derive(Clone, Copy, Debug)]
struct Timer {
    grant: Grant,
    deadline: Micros,
    /// Set while a revocation is in flight: the time at which to retry it.
    retry: Option<Micros>,
    /// Whether an earlier revocation than that one may still take effect.
    is_in_doubt: bool,
}

impl Timer {
    /// When the timer next needs attention.
    fn due(&self) -> Micros {
        self.retry.unwrap_or(self.deadline)
    }
}

/// The lease timers of consecutive epochs as primary.
#[derive(Debug, Default)]
struct Term {
    epoch: Epoch,
    timers: HashMap<i64, Timer>,
    /// Every timer exactly once, ordered by due time.
    queue: BTreeSet<(Micros, i64)>,
    seen_changes: Option<u64>,
    /// When primacy was last proven. Clients cannot renew without such proof, or while the process
    /// is paused.
    last_proof: Micros,
}

/// Lease deadlines, shared by the Lease service and the expiry task.
#[derive(Debug, Default)]
pub struct Lessor {
    /// `None` while this node is not the primary.
    term: Mutex<Option<Term>>,
    /// Notified when an expired lease may have been revoked.
    pub(crate) revoked: Notify,
}

fn ttl_duration(ttl_s: i64) -> Micros {
    let millis = u64::try_from(ttl_s).unwrap_or(0).saturating_mul(1_000);
    Micros(millis.saturating_mul(1_000))
}

impl Term {
    /// Moves on to `epoch`, and returns whether the deadlines still hold. They do not after a
    /// skipped epoch, whose primary may have renewed leases.
    fn continue_in(&mut self, epoch: Epoch, now: Micros) -> bool {
        if epoch != self.epoch.next() {
            // A concurrent caller may have read the role before it changed.
            return epoch <= self.epoch;
        }
        self.epoch = epoch;
        // A revocation in flight may or may not take effect, so its lease stays expired.
        let latest = now.plus(Micros::from_millis(LEASE_EXPIRY_RETRY_MS));
        let soon = self.queue.range(..=(latest, i64::MAX));
        let soon = soon.map(|(_, id)| (*id, self.timers[id]));
        let in_flight: Vec<_> = soon.filter(|(_, timer)| timer.retry.is_some()).collect();
        for (id, timer) in in_flight {
            let retry = Some(now);
            self.set(id, Timer { retry, ..timer });
        }
        true
    }

    fn set(&mut self, id: i64, timer: Timer) {
        self.queue.insert((timer.due(), id));
        if let Some(old) = self.timers.insert(id, timer)
            && old.due() != timer.due()
        {
            self.queue.remove(&(old.due(), id));
        }
    }

    fn remove(&mut self, id: i64) {
        if let Some(old) = self.timers.remove(&id) {
            self.queue.remove(&(old.due(), id));
        }
    }

    /// Updates the timers with the grants and revocations applied since the last call.
    fn sync(&mut self, view: &ReadView, now: Micros) {
        let LeaseChanges { seen, changed } = view.lease_changes(self.seen_changes);
        self.seen_changes = Some(seen);
        match changed {
            Changed::Incremental(changed) => {
                for (id, grant) in changed {
                    self.update(id, grant, now);
                }
            }
            Changed::All(leases) => {
                let known = self.timers.keys().copied();
                let revoked: Vec<i64> = known.filter(|id| !leases.contains_key(id)).collect();
                for id in revoked {
                    self.remove(id);
                }
                for (id, grant) in leases {
                    self.update(id, Some(grant), now);
                }
            }
        }
    }

    /// Updates one lease's timer. A grant that is already known keeps its deadline.
    fn update(&mut self, id: i64, grant: Option<Grant>, now: Micros) {
        let known = self.timers.get(&id).map(|timer| timer.grant);
        match grant {
            Some(grant) if known != Some(grant) => {
                let timer = Timer {
                    grant,
                    deadline: now.plus(ttl_duration(grant.ttl_s)),
                    retry: None,
                    is_in_doubt: false,
                };
                self.set(id, timer);
            }
            Some(_) => {}
            None => self.remove(id),
        }
    }

    /// Spreads out deadlines so that leases do not all expire together after a promotion. Leaves a
    /// quarter of the expiry rate for other leases.
    fn spread(&mut self) {
        let per_second = LEASE_EXPIRIES_PER_S * 3 / 4;
        let mut by_deadline: Vec<(Micros, i64)> = self
            .timers
            .iter()
            .map(|(id, timer)| (timer.deadline, *id))
            .collect();
        by_deadline.sort_unstable();
        for at in per_second..by_deadline.len() {
            let earliest = by_deadline[at - per_second]
                .0
                .plus(Micros::from_millis(1_000));
            let (deadline, id) = &mut by_deadline[at];
            if *deadline < earliest {
                *deadline = earliest;
                let timer = Timer {
                    deadline: earliest,
                    ..self.timers[id]
                };
                self.set(*id, timer);
            }
        }
    }
}

impl Lessor {
    /// Starts tracking deadlines as the serving primary of `epoch`. Keeps those of that epoch or
    /// the one before.
    pub fn promote(&self, epoch: Epoch, view: &ReadView, now: Micros) {
        let mut term = self.term.lock();
        if term
            .as_mut()
            .is_some_and(|term| term.continue_in(epoch, now))
        {
            return;
        }
        let mut new = Term {
            epoch,
            last_proof: now,
            ..Term::default()
        };
        new.sync(
            view,
            now.plus(Micros::from_millis(LEASE_PROMOTION_GRACE_MS)),
        );
        new.spread();
        *term = Some(new);
    }

    /// Keeps the deadlines, if there are any, as a primary of `epoch` that does not serve.
    pub fn hold(&self, epoch: Epoch, now: Micros) {
        let mut term = self.term.lock();
        term.take_if(|term| !term.continue_in(epoch, now));
        self.revoked.notify_waiters();
    }

    /// Records a proof of primacy. After a long gap between proofs, in which clients could not
    /// renew, extends the deadlines by the lost time.
    pub fn record_proof(&self, view: &ReadView, now: Micros) {
        let mut term = self.term.lock();
        let Some(term) = term.as_mut() else {
            return;
        };
        let since = std::mem::replace(&mut term.last_proof, now);
        // Short gaps are normal and must not accumulate.
        let lost = now.since(since);
        let lost = lost.since(Micros::from_millis(LEASE_PROOF_GAP_MS));
        if lost == Micros(0) {
            return;
        }
        term.sync(view, now);
        let waiting = term
            .timers
            .iter()
            .filter(|(_, timer)| timer.retry.is_none());
        let waiting: Vec<_> = waiting.map(|(id, timer)| (*id, *timer)).collect();
        for (id, timer) in waiting {
            let full = now.plus(ttl_duration(timer.grant.ttl_s));
            let deadline = timer.deadline.plus(lost).min(full).max(timer.deadline);
            term.set(id, Timer { deadline, ..timer });
        }
        // Wake keep-alives that saw their lease as expired.
        self.revoked.notify_waiters();
    }

    /// Stops tracking deadlines because this node is not the primary, and wakes keep-alives
    /// that wait for a revocation.
    pub fn demote(&self) {
        *self.term.lock() = None;
        self.revoked.notify_waiters();
    }

    /// Resets the lease `id` to its full TTL. The caller must hold proof of primacy (V5).
    pub fn renew(&self, id: i64, view: &ReadView, now: Micros) -> Renewal {
        let mut term = self.term.lock();
        let Some(term) = term.as_mut() else {
            return Renewal::NotPrimary;
        };
        term.sync(view, now);
        match term.timers.get(&id).copied() {
            None => Renewal::Unknown,
            // `now` may have been read before the revocation was proposed.
            Some(timer) if timer.retry.is_some() => Renewal::Expired,
            // On a full disk no revocation is proposed, so the lease lives on, as it does through a failover.
            Some(timer) if timer.deadline <= now && view.has_space_to_delete() => Renewal::Expired,
            Some(timer) => {
                let deadline = now.plus(ttl_duration(timer.grant.ttl_s));
                term.set(id, Timer { deadline, ..timer });
                Renewal::Renewed(timer.grant.ttl_s)
            }
        }
    }

    /// Returns the lease's remaining time, which is zero if it has expired. Returns `None` if the
    /// lease does not exist or this node is not the primary.
    pub fn remaining(&self, id: i64, view: &ReadView, now: Micros) -> Option<Micros> {
        let mut term = self.term.lock();
        let term = term.as_mut()?;
        term.sync(view, now);
        term.timers.get(&id).map(|timer| timer.deadline.since(now))
    }

    /// Returns all lease IDs, earliest deadline first, or `None` if this node is not the primary.
    pub fn by_deadline(&self, view: &ReadView, now: Micros) -> Option<Vec<i64>> {
        let mut term = self.term.lock();
        let term = term.as_mut()?;
        term.sync(view, now);
        let by_deadline: BTreeSet<_> = term
            .timers
            .iter()
            .map(|(id, timer)| (timer.deadline, *id))
            .collect();
        Some(by_deadline.into_iter().map(|(_, id)| id).collect())
    }

    /// Returns up to `max` expired leases that have no revocation in flight, and marks them as in
    /// flight. No lease expires while the disk is too full to delete its keys.
    pub fn take_expired(&self, view: &ReadView, now: Micros, max: usize) -> Vec<Expired> {
        let mut term = self.term.lock();
        let Some(term) = term.as_mut() else {
            return Vec::new();
        };
        term.sync(view, now);
        let mut expired = Vec::new();
        while expired.len() < max {
            let is_due = |(due, _): &&(Micros, i64)| *due <= now && view.has_space_to_delete();
            let Some(&(due, id)) = term.queue.first().filter(is_due) else {
                break;
            };
            let mut timer = term.timers[&id];
            debug_assert_eq!(timer.due(), due, "the queue holds each timer once");
            timer.is_in_doubt = timer.retry.is_some();
            timer.retry = Some(now.plus(Micros::from_millis(LEASE_EXPIRY_RETRY_MS)));
            term.set(id, timer);
            expired.push(Expired {
                id,
                granted_index: timer.grant.index,
                epoch: term.epoch,
            });
        }
        expired
    }

    /// Lets the expired lease `id` live on, because its revocation was refused. Otherwise a late
    /// renewal would wait for that, and hold up the other leases of its stream.
    pub fn postpone(&self, id: i64) {
        if let Some(term) = self.term.lock().as_mut()
            && let Some(mut timer) = term.timers.get(&id).copied()
            && !timer.is_in_doubt
        {
            (timer.deadline, timer.retry) = (timer.due(), None);
            term.set(id, timer);
        }
    }
}

#[cfg(test)]
mod tests;
