//! Reads of the state at a fully applied revision.
//!
//! Records are fetched without the lock, so the apply thread never waits for a reader's disk I/O. A
//! compaction can therefore invalidate a read, which then restarts at the current revision, or
//! fails as compacted if it named a revision.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::ops::Bound;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use parking_lot::RwLockReadGuard;
use prost::Message as _;
use standby_core::Position;
use standby_interface::Limit;
use standby_store::engine::Reclaimed;
use tokio::sync::oneshot;

use super::core::{Core, Shared, decode, fetch, fetch_from, missing};
use super::image::Image;
use super::index::{KeyIndex, KeyRange, Rev};
use super::leases::{Grant, LeaseChanges};
use super::ledger::{Ledger, counting, record_cost};
use super::read_ahead::ReadAhead;
use super::{range, records};
use crate::auth::Published;
use crate::error::EtcdError;
use crate::limits::{
    READ_ATTEMPTS, WATCH_INDEX_KEYS_MAX, WATCH_SCAN_MAX_BYTES, WATCH_SEARCH_REVISIONS_MIN,
};
use crate::memory::{Allowance, Memory};
use crate::pb::etcdserverpb::{AlarmMember, PutRequest, RangeRequest, RangeResponse};
use crate::pb::mirrorpb::Mirroring;
use crate::pb::mvccpb::{Event, KeyValue};
use crate::watch::{
    HistoryChunk, HistoryError, Interest, KeyFilter, RevisionEvents, size_of_event,
};

/// A value does not grow by returning to the size of one of this many versions. That of a leader's
/// lease varies with its timestamp.
const RECENT_VERSIONS: usize = 16;

/// A read handle to the state. Cheap to clone.
#[derive(Clone)]
pub struct ReadView {
    pub(super) shared: Arc<Shared>,
}

impl ReadView {
    /// The engine's files, for a scrub.
    pub(crate) fn files(&self) -> Option<Box<dyn standby_store::scrub::Scrubbable>> {
        self.shared.engine.files()
    }

    /// The newest readable revision.
    #[must_use]
    pub fn current_revision(&self) -> i64 {
        self.shared.core.read().readable
    }

    /// The compacted revision; -1 before the first compaction.
    #[must_use]
    pub fn compacted_revision(&self) -> i64 {
        self.shared.core.read().compacted
    }

    /// The position of the last entry whose effects are readable.
    #[must_use]
    pub fn applied(&self) -> Position {
        self.shared.core.read().applied
    }

    /// The epoch that identifies the current history: that of the last view that discarded
    /// acknowledged writes, or 0 if none has.
    #[must_use]
    pub fn history(&self) -> u64 {
        self.shared.history.load(Ordering::Relaxed)
    }

    /// Whether a compaction's deletions are still in progress.
    #[must_use]
    pub fn is_sweeping(&self) -> bool {
        self.shared.core.read().sweep.is_some()
    }

    /// Whether a sweep entry would advance those deletions.
    pub(crate) fn can_sweep(&self) -> bool {
        self.shared.can_sweep()
    }

    /// Whether a compaction's deletions wait for listings that began before the compaction.
    pub(crate) fn sweep_awaits_listings(&self) -> bool {
        let pending = self.shared.pending_sweep();
        pending.is_some_and(|revision| self.shared.is_pinned_below(revision))
    }

    /// The state's size on disk at the last refresh.
    #[must_use]
    pub fn disk_bytes(&self) -> u64 {
        self.shared.space.used()
    }

    /// The size of the data that no compaction has deleted, which counts toward the quota.
    #[must_use]
    pub fn retained_bytes(&self) -> u64 {
        self.shared.space.retained()
    }

    pub(crate) fn has_space_to_delete(&self) -> bool {
        self.shared.engine.free_bytes() >= crate::limits::DELETION_MIN_FREE_BYTES
    }

    /// How the process's memory is divided and used.
    #[must_use]
    pub fn memory(&self) -> &Memory {
        &self.shared.memory
    }

    /// Sets the maximum size of the state on disk.
    pub(crate) fn set_quota(&self, quota_bytes: u64) {
        self.shared
            .space
            .quota
            .store(quota_bytes, Ordering::Relaxed);
        self.shared.refresh_size();
    }

    /// Reclaims the disk space of compacted data. That continues if the future is dropped.
    pub(crate) async fn reclaim(&self) -> Result<Reclaimed, EtcdError> {
        let (sender, receiver) = oneshot::channel();
        let on_done = |outcome| {
            let _ = sender.send(outcome);
        };
        if !self.shared.start_reclaim(on_done) {
            return Err(EtcdError::TooManyRequests(Limit::Maintenance));
        }
        Ok(receiver.await.map_err(|_| EtcdError::Stopped)??)
    }

    /// The number of existing keys.
    pub(crate) fn key_count(&self) -> u64 {
        self.shared.core.read().index.existing()
    }

    /// Returns the lease `id` with its keys.
    #[cfg(test)]
    pub(crate) fn lease(&self, id: i64) -> Option<super::LeaseInfo> {
        self.shared.core.read().leases.get(id).cloned()
    }

    /// Returns the keys of the lease `id`, if a response with them fits `memory`.
    pub(crate) fn lease_keys(
        &self,
        id: i64,
        memory: &mut Allowance,
    ) -> Result<BTreeSet<Bytes>, EtcdError> {
        let leases = &self.shared.core.read().leases;
        let Some(lease) = leases.get(id) else {
            return Ok(BTreeSet::new());
        };
        // Each key is in a copy of the set, in the response's list, and in its encoding.
        let mut fits = |key: &Bytes| {
            memory.visit() && memory.grow((2 * key.len() + 3 * size_of::<Bytes>()) as u64)
        };
        if !lease.keys.iter().all(&mut fits) {
            return Err(EtcdError::ResponseTooLarge);
        }
        Ok(lease.keys.clone())
    }

    /// Runs `check` on the keys of the lease `id`, or of every lease, until it fails.
    pub(crate) fn check_lease_keys<E>(
        &self,
        id: Option<i64>,
        check: impl Fn(&BTreeSet<Bytes>) -> Result<(), E>,
    ) -> Result<(), E> {
        let leases = &self.shared.core.read().leases;
        match id {
            Some(id) => leases.get(id).map_or(Ok(()), |lease| check(&lease.keys)),
            None => leases.iter().try_for_each(|(_, lease)| check(&lease.keys)),
        }
    }

    /// The users and roles. They stay in force while a snapshot replaces the state.
    pub(crate) fn auth(&self) -> &Published {
        &self.shared.auth
    }

    /// Returns the lease `id` without its keys.
    #[must_use]
    pub fn grant(&self, id: i64) -> Option<Grant> {
        Some(self.shared.core.read().leases.get(id)?.grant)
    }

    /// Returns all leases without their keys, in no particular order.
    #[must_use]
    pub fn leases(&self) -> Vec<(i64, Grant)> {
        let core = self.shared.core.read();
        core.leases
            .iter()
            .map(|(id, lease)| (id, lease.grant))
            .collect()
    }

    /// Returns the grants and revocations after the first `seen`.
    pub(crate) fn lease_changes(&self, seen: Option<u64>) -> LeaseChanges {
        self.shared.core.read().leases.changes_since(seen)
    }

    /// Whether the state follows another etcd. Never blocks.
    #[must_use]
    pub fn is_mirroring(&self) -> bool {
        self.shared.is_mirroring.load(Ordering::Acquire)
    }

    /// What the state follows, and how far its cutover is.
    pub(crate) fn mirroring(&self) -> Result<Option<Mirroring>, EtcdError> {
        Ok(self.readable()?.mirroring.clone())
    }

    /// The alarms that clients activated.
    #[must_use]
    pub fn alarms(&self) -> Vec<AlarmMember> {
        self.shared.core.read().alarms.list()
    }

    /// Takes an image of the state.
    pub(crate) fn image(&self) -> Result<Image, EtcdError> {
        Image::take(self.applied_state()?)
    }

    /// Returns the state. Fails on a node that has applied nothing, which would falsely look empty.
    pub(super) fn applied_state(&self) -> Result<&Arc<Shared>, EtcdError> {
        if self.applied() == Position::START {
            return Err(EtcdError::NotApplied);
        }
        Ok(&self.shared)
    }

    /// Returns the first revision after `after` that changed a key of the range, or the compacted one
    /// if that history is gone. The revision is committed, but may not be readable yet.
    pub(crate) fn next_change(
        &self,
        key: &[u8],
        range_end: &[u8],
        after: i64,
    ) -> Result<Option<i64>, EtcdError> {
        let core = self.readable()?;
        if after < core.compacted {
            return Ok(Some(core.compacted));
        }
        Ok((core.index).first_change(KeyRange::new(key, range_end), after + 1))
    }

    /// Serves a range at one fully applied revision. The header carries only the current revision.
    ///
    /// # Errors
    /// etcd's errors for a compacted or future revision, and storage failures.
    pub fn range(&self, request: &RangeRequest) -> Result<RangeResponse, EtcdError> {
        self.range_within(request, &mut Allowance::up_to(self.memory().response_max()))
    }

    /// Like [`ReadView::range`], as part of a response that `memory` accounts for.
    pub(crate) fn range_within(
        &self,
        request: &RangeRequest,
        memory: &mut Allowance,
    ) -> Result<RangeResponse, EtcdError> {
        let plan_in = |core: &Core, memory: &mut Allowance| {
            range::plan(core, core.readable, core.compacted, request, memory)
        };
        let reserved = memory.bytes();
        for _ in 0..READ_ATTEMPTS {
            let plan = plan_in(&*self.readable()?, memory)?;
            let records = RefCell::new(ReadAhead::new(&*self.shared.engine));
            let fetch = |rev| records.borrow_mut().fetch(rev);
            if let Some(response) = plan.finish(request, &fetch, memory)? {
                return Ok(response);
            }
            memory.rewind_to(reserved);
        }
        // Compactions invalidated every attempt, so read from an engine snapshot, which they cannot
        // change.
        let (plan, image) = {
            let core = self.readable()?;
            (plan_in(&core, memory)?, self.shared.engine.snapshot())
        };
        let fetch = |rev| fetch_from(&*image, rev);
        plan.finish_pinned(request, &fetch, memory)
    }

    /// What each tenant stores, if that is counted.
    pub(crate) fn ledger(&self) -> Option<RwLockReadGuard<'_, Ledger>> {
        Some(self.shared.ledger.get()?.read())
    }

    /// Whether `put` creates its key, or makes the value over `margin_bytes` larger than it recently was.
    pub(crate) fn grows_beyond(
        &self,
        put: &PutRequest,
        margin_bytes: u64,
    ) -> Result<bool, EtcdError> {
        let core = self.readable()?;
        let versions = std::iter::successors(core.index.get(&put.key, core.readable), |newer| {
            let earlier = Some(newer.modified.main - 1).filter(|main| *main >= core.compacted)?;
            core.index.get(&put.key, earlier)
        });
        for old in versions.take(RECENT_VERSIONS) {
            let before = counting::disk_bytes(&*self.shared.engine, &put.key, &[old.modified])?;
            // With the old metadata, only the values differ in size.
            let after = KeyValue {
                key: put.key.clone(),
                create_revision: old.created,
                mod_revision: old.modified.main,
                version: old.version,
                value: put.value.clone(),
                lease: core.leases.of_key(&put.key).unwrap_or(0),
            };
            if record_cost(after.encoded_len()) <= before.saturating_add_unsigned(margin_bytes) {
                return Ok(false);
            }
        }
        Ok(true)
    }

    pub(super) fn readable(&self) -> Result<RwLockReadGuard<'_, Core>, EtcdError> {
        let core = self.shared.core.read();
        if core.restoring {
            Err(EtcdError::NotApplied)
        } else {
            Ok(core)
        }
    }

    /// Whether the state is near its quota or its share of memory, and a compaction is likely to free space.
    #[must_use]
    pub fn needs_compaction(&self) -> bool {
        self.shared.needs_compaction() || self.memory().needs_compaction()
    }

    /// Whether a compaction happened or a restore started since these values were read.
    pub(super) fn is_changed_since(&self, compacted: i64, restores: u64) -> bool {
        let core = self.shared.core.read();
        (core.compacted, core.restores) != (compacted, restores)
    }

    /// Returns the record of `rev`, or `None` if a compaction deleted it.
    pub(super) fn record(&self, rev: Rev) -> Result<Option<KeyValue>, EtcdError> {
        let cache = self.shared.core.read().cache.get(rev);
        match cache {
            Some(record) => decode(rev, record).map(Some),
            None => fetch(&*self.shared.engine, rev),
        }
    }

    fn previous_version(&self, kv: &KeyValue, rev: Rev) -> Result<Option<KeyValue>, EtcdError> {
        let located = self.shared.core.read().index.get(&kv.key, rev.main - 1);
        located.map_or(Ok(None), |located| self.record(located.modified))
    }

    /// Reads all records of the revisions `from..=to`.
    fn records_between(&self, from: i64, to: i64) -> impl Iterator<Item = Record> {
        let first = records::record_key(Rev { main: from, sub: 0 });
        let last = records::record_key(Rev::end_of(to));
        let engine = &self.shared.engine;
        let pairs = engine.range(Bound::Included(&first[..]), Bound::Included(&last[..]));
        pairs.map(|pair| {
            let (key, record) = pair?;
            let rev = records::record_rev(&key)
                .ok_or_else(|| EtcdError::Storage(format!("{key:?} is not a valid record key")))?;
            Ok((rev, record))
        })
    }

    /// Reads the records of `revs`. A compaction or a restore may have removed one since the index had it.
    fn records_at(&self, revs: Vec<Rev>) -> impl Iterator<Item = Record> {
        let mut records = ReadAhead::new(&*self.shared.engine);
        revs.into_iter().map(move |rev| {
            let record = records.fetch_encoded(rev)?;
            Ok((rev, record.ok_or_else(|| missing(rev))?))
        })
    }

    /// Collects the events among `records`, which have all that match up to the revision `to`. Stops
    /// after `limit_bytes` or the scan limit.
    fn collect_events(
        &self,
        records: impl Iterator<Item = Record>,
        to: i64,
        filter: &dyn KeyFilter,
        limit_bytes: usize,
    ) -> Result<HistoryChunk, HistoryError> {
        let mut chunk = HistoryChunk {
            revisions: Vec::new(),
            covered: to,
        };
        let mut bytes = 0;
        let mut scanned = 0;
        let mut seen = 0;
        for record in records {
            let (rev, record) = record?;
            let enough = bytes >= limit_bytes || scanned >= WATCH_SCAN_MAX_BYTES;
            if rev.main != seen && enough {
                chunk.covered = rev.main - 1;
                break;
            }
            seen = rev.main;
            scanned += size_of::<Rev>() + record.len();
            let kv = decode(rev, record)?;
            let interest = filter.interest_in(&kv);
            if interest == Interest::Skip {
                continue;
            }
            let prev_kv = if interest == Interest::WithPrevious {
                self.previous_version(&kv, rev)?
            } else {
                None
            };
            let weight = filter.weight(&kv.key);
            let event = records::event(kv, prev_kv);
            let fits = filter.reserve(&event);
            bytes += size_of_event(&event).max(weight);
            push_event(&mut chunk.revisions, rev, event);
            // A chunk becomes one response, so a large revision must not join earlier ones.
            if (!fits || bytes > limit_bytes.saturating_mul(2)) && chunk.revisions.len() > 1 {
                chunk.revisions.pop();
                chunk.covered = rev.main - 1;
                break;
            }
            if !fits {
                return Err(HistoryError::TooLarge { revision: rev.main });
            }
        }
        Ok(chunk)
    }
}

/// A stored version, which is not decoded yet.
type Record = Result<(Rev, Bytes), EtcdError>;

/// Looks up the changes that may match `filter` in the index, if that is cheap. After a change of primary
/// all watches resume, and this saves each of them from scanning every other key's history.
fn indexed_changes(
    view: &ReadView,
    from: i64,
    to: i64,
    filter: &dyn KeyFilter,
) -> Option<(Vec<Rev>, i64)> {
    if to - from < WATCH_SEARCH_REVISIONS_MIN {
        return None;
    }
    let ranges = filter.ranges()?.iter().map(|range| {
        let (key, end) = range.ends();
        KeyRange::new(key, end)
    });
    let lock = || {
        Some(RwLockReadGuard::map(view.readable().ok()?, |core| {
            &core.index
        }))
    };
    KeyIndex::changes(lock, ranges, from, to, WATCH_INDEX_KEYS_MAX)
}

fn push_event(revisions: &mut Vec<RevisionEvents>, rev: Rev, event: Event) {
    match revisions.last_mut() {
        Some(last) if last.revision == rev.main => last.events.push(event),
        _ => revisions.push(RevisionEvents {
            revision: rev.main,
            events: vec![event],
        }),
    }
}

impl ReadView {
    /// Returns the events of revisions `from..=to` that match `filter`. Stops at a revision
    /// boundary after about `limit_bytes`. A concurrent compaction either fails the read or does not
    /// affect it.
    pub fn read_history(
        &self,
        from: i64,
        to: i64,
        filter: &dyn KeyFilter,
        limit_bytes: usize,
    ) -> Result<HistoryChunk, HistoryError> {
        let replaced = |_| HistoryError::Replaced;
        let before = self.readable().map(|core| (core.readable, core.restores));
        let (readable, restores) = before.map_err(replaced)?;
        let to = to.min(readable);
        let read = if let Some((revs, to)) = indexed_changes(self, from, to, filter) {
            self.collect_events(self.records_at(revs), to, filter, limit_bytes)
        } else if from <= to {
            self.collect_events(self.records_between(from, to), to, filter, limit_bytes)
        } else {
            let revisions = Vec::new();
            Ok(HistoryChunk {
                revisions,
                covered: to.max(from - 1),
            })
        };
        // Check after reading, so that data removed by a concurrent compaction or restore is not
        // silently missed.
        let after = self.readable().map(|core| (core.compacted, core.restores));
        let (compacted, restores_since) = after.map_err(replaced)?;
        if restores_since != restores {
            return Err(HistoryError::Replaced);
        }
        if from < compacted {
            return Err(HistoryError::Compacted { compacted });
        }
        read
    }
}

impl From<EtcdError> for HistoryError {
    fn from(error: EtcdError) -> Self {
        Self::Storage(error.to_string())
    }
}
