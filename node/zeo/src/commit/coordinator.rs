//! Orders the commits of one term.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;
use standby_core::texts::zeo::TID_NOT_LATER;
use standby_zeo_protocol::{Oid, Tid};
use standby_zeo_store::{Command, Commit, Metadata};

use super::lock::{ClientId, CommitLock, Phase};
use super::oids::{Allocation, Oids};
use super::transaction::Transaction;
use super::{Conflict, Refusal};
use crate::limits::TID_MAX;

/// The description of the empty transaction that follows a forced promotion.
const FORCED_DESCRIPTION: &[u8] = b"Forced promotion: later transactions may have been lost";
/// That of the one that follows a restore. The state does not tell it from a repair that lost data.
const RESTORED_DESCRIPTION: &[u8] = b"Restored from a backup, or by a repair";
/// The descriptions of the transactions that begin a history.
pub const NEW_HISTORY_DESCRIPTIONS: [&[u8]; 2] = [FORCED_DESCRIPTION, RESTORED_DESCRIPTION];

/// About a second. If the clock is behind, lost transactions have the tids right after the last
/// surviving one, and the new history must not reuse them.
const NEW_HISTORY_GAP: u64 = 1 << 26;

/// The lock, the commits that are queued but not yet published, and the oid counter.
///
/// `now` is a monotonic time, and `unix_now` the wall clock in seconds.
#[derive(Debug)]
pub struct Coordinator {
    /// The commit lock.
    pub lock: CommitLock,
    timeout: Duration,
    last: Tid,
    packed: Tid,
    /// The objects of each commit are sorted.
    queued: VecDeque<(Tid, Vec<Oid>)>,
    oids: Oids,
}

impl Coordinator {
    /// Starts from a state in which every command of earlier terms is applied. `timeout` bounds the
    /// time between a vote and its finish.
    pub fn new(last: Tid, next_oid: Oid, timeout: Duration) -> Self {
        Self {
            lock: CommitLock::default(),
            timeout,
            last,
            packed: Tid::ZERO,
            queued: VecDeque::new(),
            oids: Oids::new(next_oid),
        }
    }

    /// The empty transaction after a forced promotion or a restore. It moves the last tid past the lost
    /// ones, so that clients which cached them can connect and drop their caches. Only the primary
    /// chooses the description, so nodes of different versions store the same.
    pub fn begin_history(&mut self, was_forced: bool, unix_now: f64) -> Commit {
        let description = if was_forced {
            FORCED_DESCRIPTION
        } else {
            RESTORED_DESCRIPTION
        };
        let previous = self.last;
        self.last = Tid(previous.0.saturating_add(NEW_HISTORY_GAP)).next_at(unix_now);
        Commit {
            previous,
            tid: self.last,
            metadata: Metadata {
                description: Bytes::from_static(description),
                ..Metadata::default()
            },
            new_objects: 0,
            stage: None,
            changes: Bytes::new(),
        }
    }

    /// Forgets the queued commits up to `published`, which later lookups find in the state.
    pub(super) fn prune(&mut self, published: Tid) {
        let count = self.queued.partition_point(|(tid, _)| *tid <= published);
        self.queued.drain(..count);
    }

    /// The last commit after `published` that writes an object whose serial `transaction` checks.
    /// The vote waits for it: until then its serial is not durable, and a retry would read the same
    /// stale state.
    pub(super) fn blocker(&self, transaction: &Transaction, published: Tid) -> Option<Tid> {
        (self.queued.iter().rev())
            .take_while(|(tid, _)| *tid > published)
            .find(|(_, writes)| transaction.checks_any(writes))
            .map(|(tid, _)| *tid)
    }

    /// Ends the holder's vote. With `unresolved` conflicts the lock is kept for the next vote, since
    /// a client that had to queue again would conflict again. After an error the caller releases it.
    pub(super) fn conclude(
        &mut self,
        client: ClientId,
        transaction: &mut Transaction,
        unresolved: &[Conflict],
        now: Duration,
    ) -> Result<(), Refusal> {
        let may_vote_again = transaction.count_vote();
        if let Some(tid) = transaction
            .tid()
            .filter(|tid| *tid <= self.last || tid.0 > TID_MAX)
        {
            return Err(Refusal::Invalid(format!(
                "transaction ID {tid} must be {TID_NOT_LATER} one, {}, and at most {}",
                self.last,
                Tid(TID_MAX)
            )));
        }
        if let Some(tid) = transaction
            .oldest_undone()
            .filter(|tid| *tid <= self.packed)
        {
            return Err(Refusal::Packed(tid));
        }
        let phase = match unresolved.first() {
            None => Phase::Voted {
                until: now.saturating_add(self.timeout),
            },
            Some(_) if may_vote_again => Phase::Kept {
                until: now + transaction.merge_timeout(),
            },
            Some(conflict) => return Err(Refusal::Conflict(*conflict)),
        };
        let is_held = self.lock.set_phase(client, phase);
        is_held.ok_or_else(|| Refusal::Invalid("the commit lock is not held".to_owned()))
    }

    /// Keeps the lock for a holder that has stored a merged object, up to the transaction timeout.
    pub fn renew(&mut self, client: ClientId, transaction: &Transaction, now: Duration) {
        self.lock
            .renew(client, now + transaction.merge_timeout(), self.timeout);
    }

    /// Turns a voted transaction into a commit, and leaves it empty. The caller submits the commit
    /// and then releases the lock. `None` if the last vote failed or has timed out.
    pub fn finish(
        &mut self,
        client: ClientId,
        transaction: &mut Transaction,
        unix_now: f64,
    ) -> Option<Commit> {
        if !self.lock.has_voted(client) {
            return None;
        }
        self.lock.set_phase(client, Phase::Busy);
        let previous = self.last;
        self.last = (transaction.tid()).unwrap_or_else(|| previous.next_at(unix_now));
        let is_queued = |oid| {
            self.queued
                .iter()
                .any(|(_, writes)| writes.binary_search(&oid).is_ok())
        };
        let (commit, writes) = transaction.take_commit(previous, self.last, is_queued);
        if let Some(highest) = writes.last() {
            self.oids.skip_past(*highest);
        }
        self.queued.push_back((self.last, writes));
        Some(commit)
    }

    /// Starts a pack, under the lock. Transactions up to `tid` can no longer be undone.
    pub fn pack(&mut self, tid: Tid) -> Command {
        self.packed = self.packed.max(tid);
        Command::Pack { tid }
    }

    /// Hands out `count` oids below `reserved`, the state's next oid.
    pub fn allocate(&mut self, count: u64, reserved: Oid) -> Allocation {
        self.oids.allocate(count, reserved)
    }
}
