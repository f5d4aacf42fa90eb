//! What everybody but the applying thread sees: reads at a revision that is fully applied.
//!
//! Records are fetched without the lock: whoever applies never waits for a reader's disk. A compaction may
//! then overtake a read; it starts again at the newest revision, or is answered "compacted" if it asked for
//! a revision of its own.

use std::ops::Bound;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use parking_lot::RwLockReadGuard;
use standby_core::Position;
use standby_store::engine::Reclaimed;
use tokio::sync::oneshot;

use super::core::{Core, Shared, decode, fetch_from};
use super::index::{KeyRange, Rev};
use super::leases::{Grant, LeaseChanges, LeaseInfo};
use super::{range, records};
use crate::error::EtcdError;
use crate::limits::{
    READ_ATTEMPTS, WATCH_INDEX_KEYS_MAX, WATCH_LOOKED_AT_BYTES, WATCH_SEARCH_REVISIONS_MIN,
};
use crate::pb::etcdserverpb::{RangeRequest, RangeResponse};
use crate::pb::mvccpb::event::EventType;
use crate::pb::mvccpb::{Event, KeyValue};
use crate::watch::{History, HistoryChunk, HistoryError, RevisionEvents, Want, Wants};

/// A handle for reading, cheap to clone.
#[derive(Clone)]
pub struct ReadView {
    shared: Arc<Shared>,
}

impl ReadView {
    pub(crate) fn new(shared: Arc<Shared>) -> Self {
        Self { shared }
    }

    /// The newest revision that can be read.
    #[must_use]
    pub fn current_revision(&self) -> i64 {
        self.shared.core.read().readable
    }

    /// Revisions below are compacted away; -1 before the first compaction.
    #[must_use]
    pub fn compacted_revision(&self) -> i64 {
        self.shared.core.read().compacted
    }

    /// The position of the last entry whose effect can be read.
    #[must_use]
    pub fn applied(&self) -> Position {
        self.shared.core.read().applied
    }

    /// The epoch that the history is named by: that of the last view in which acknowledged writes were
    /// given up. 0 while none ever were.
    #[must_use]
    pub fn history(&self) -> u64 {
        self.shared.history.load(Ordering::Relaxed)
    }

    /// Whether deletions of a compaction are still to be done.
    #[must_use]
    pub fn is_sweeping(&self) -> bool {
        self.shared.core.read().sweep.is_some()
    }

    /// Bytes on disk, as of a moment ago.
    #[must_use]
    pub fn disk_bytes(&self) -> u64 {
        self.shared.space.taken()
    }

    /// Says how many bytes the state may take on disk.
    pub(crate) fn set_quota(&self, quota_bytes: u64) {
        self.shared.set_quota(quota_bytes);
    }

    /// Merges the state if that is due, on a thread of its own.
    pub fn reclaim_if_due(&self) {
        self.shared.reclaim_if_due();
    }

    /// Gives back the disk space of what compactions have removed. Goes on if nobody waits any more.
    pub(crate) async fn reclaim(&self) -> Result<Reclaimed, EtcdError> {
        let (tell, told) = oneshot::channel();
        let tell = |outcome| {
            let _ = tell.send(outcome);
        };
        if !self.shared.reclaim(|_| true, tell) {
            return Err(EtcdError::TooManyRequests);
        }
        Ok(told.await.map_err(|_| EtcdError::Stopped)??)
    }

    /// The lease `id` and its keys.
    #[must_use]
    pub fn lease(&self, id: i64) -> Option<LeaseInfo> {
        self.shared.core.read().leases.get(id).cloned()
    }

    /// Every lease with its time to live, in seconds, and the index of the entry that granted it; in
    /// no order.
    #[must_use]
    pub fn leases(&self) -> Vec<(i64, Grant)> {
        let core = self.shared.core.read();
        core.leases
            .iter()
            .map(|(id, lease)| (id, lease.grant()))
            .collect()
    }

    /// The grants and revocations since `seen` of them.
    pub(crate) fn lease_changes(&self, seen: Option<u64>) -> LeaseChanges {
        self.shared.core.read().leases.changes_since(seen)
    }

    /// Answers a range at one revision that is fully applied. The header carries the newest revision
    /// and nothing else.
    ///
    /// # Errors
    /// etcd's, for a revision that is compacted or in the future; storage failures.
    pub fn range(&self, request: &RangeRequest) -> Result<RangeResponse, EtcdError> {
        for _ in 0..READ_ATTEMPTS {
            let plan = {
                let core = self.readable()?;
                range::plan(&core, core.readable, core.compacted, request)?
            };
            if let Some(response) = plan.finish(request, &|rev| self.shared.stored(rev))? {
                return Ok(response);
            }
        }
        // Compactions keep overtaking the read: it goes on in an image, from which they take nothing.
        let (plan, image) = {
            let core = self.readable()?;
            let plan = range::plan(&core, core.readable, core.compacted, request)?;
            (plan, self.shared.engine.snapshot())
        };
        plan.finish_undisturbed(request, &|rev| fetch_from(&*image, rev))
    }

    pub(super) fn readable(&self) -> Result<RwLockReadGuard<'_, Core>, EtcdError> {
        let core = self.shared.core.read();
        if core.restoring {
            Err(EtcdError::NotApplied)
        } else {
            Ok(core)
        }
    }

    /// Whether the state has nearly reached its quota, and history takes part of it.
    #[must_use]
    pub fn needs_compaction(&self) -> bool {
        self.shared.needs_compaction()
    }

    /// Whether there was a compaction since, or a snapshot that began to replace the state.
    pub(super) fn is_changed_since(&self, compacted: i64, restores: u64) -> bool {
        let core = self.shared.core.read();
        (core.compacted, core.restores) != (compacted, restores)
    }

    /// The record of `rev`; `None` if a compaction has deleted it.
    pub(super) fn record(&self, rev: Rev) -> Result<Option<KeyValue>, EtcdError> {
        let recent = self.shared.core.read().recent.get(rev);
        match recent {
            Some(record) => decode(rev, record).map(Some),
            None => self.shared.stored(rev),
        }
    }

    fn past(&self, kv: &KeyValue, rev: Rev) -> Result<Option<KeyValue>, EtcdError> {
        let located = self.shared.core.read().index.get(&kv.key, rev.main - 1);
        located.map_or(Ok(None), |located| self.record(located.modified))
    }

    /// The events of the records from `from` to `to`, until `limit_bytes` are gathered or enough was looked
    /// at.
    fn scan(
        &self,
        from: i64,
        to: i64,
        wants: &dyn Wants,
        limit_bytes: usize,
    ) -> Result<HistoryChunk, EtcdError> {
        let first = records::record_key(Rev { main: from, sub: 0 });
        let last = records::record_key(Rev {
            main: to,
            sub: u32::MAX,
        });
        let mut chunk = HistoryChunk {
            revisions: Vec::new(),
            covered: to,
        };
        let (mut bytes, mut looked_at) = (0, 0);
        let mut seen = from - 1;
        let pairs = self
            .shared
            .engine
            .range(Bound::Included(&first[..]), Bound::Included(&last[..]));
        for pair in pairs {
            let (key, record) = pair?;
            let rev = records::record_rev(&key).ok_or_else(|| {
                EtcdError::Storage(format!("{key:?} lies between records but is none"))
            })?;
            let enough = bytes >= limit_bytes || looked_at >= WATCH_LOOKED_AT_BYTES;
            if rev.main != seen && enough {
                chunk.covered = rev.main - 1;
                break;
            }
            seen = rev.main;
            looked_at += key.len() + record.len();
            let kv = decode(rev, record)?;
            let wanted = wants.of(&kv.key);
            if wanted == Want::Skip {
                continue;
            }
            let prev_kv = if wanted == Want::WithPrevious {
                self.past(&kv, rev)?
            } else {
                None
            };
            bytes += kv.key.len() + kv.value.len();
            bytes += prev_kv
                .as_ref()
                .map_or(0, |kv| kv.key.len() + kv.value.len());
            push_event(&mut chunk.revisions, rev, kv, prev_kv);
        }
        Ok(chunk)
    }
}

/// Where what is wanted from `from` on begins. After a change of primary every client's watches come back, most of them on
/// keys that have not changed for long: they need not read what happened to all the others.
fn first_change(core: &Core, (from, to): (i64, i64), wants: &dyn Wants) -> i64 {
    if to - from < WATCH_SEARCH_REVISIONS_MIN {
        return from;
    }
    let Some(ranges) = wants.ranges() else {
        return from;
    };
    let ranges = ranges.iter().map(|range| {
        let (key, end) = range.ends();
        KeyRange::new(key, end)
    });
    let first = core.index.first_change(ranges, from, WATCH_INDEX_KEYS_MAX);
    first.unwrap_or(from)
}

fn push_event(
    revisions: &mut Vec<RevisionEvents>,
    rev: Rev,
    kv: KeyValue,
    prev_kv: Option<KeyValue>,
) {
    let kind = if records::is_deletion(&kv) {
        EventType::Delete
    } else {
        EventType::Put
    };
    let event = Event {
        r#type: kind.into(),
        kv: Some(kv),
        prev_kv,
    };
    match revisions.last_mut() {
        Some(last) if last.revision == rev.main => last.events.push(event),
        _ => revisions.push(RevisionEvents {
            revision: rev.main,
            events: vec![event],
        }),
    }
}

impl History for ReadView {
    fn read(
        &self,
        from: i64,
        to: i64,
        wants: &dyn Wants,
        limit_bytes: usize,
    ) -> Result<HistoryChunk, HistoryError> {
        let replaced = |_| HistoryError::Replaced;
        let before = self.readable().map(|core| {
            let to = to.min(core.readable);
            (to, core.restores, first_change(&core, (from, to), wants))
        });
        let (to, restores, first) = before.map_err(replaced)?;
        let read = if first <= to {
            self.scan(first, to, wants, limit_bytes)
        } else {
            let revisions = Vec::new();
            Ok(HistoryChunk {
                revisions,
                covered: to.max(from - 1),
            })
        };
        // Looked at afterwards: what a compaction, or a snapshot that comes in, took away meanwhile is not
        // missed unnoticed.
        let after = self.readable().map(|core| (core.compacted, core.restores));
        let (compacted, restores_since) = after.map_err(replaced)?;
        if restores_since != restores {
            return Err(HistoryError::Replaced);
        }
        if from < compacted {
            return Err(HistoryError::Compacted { compacted });
        }
        read.map_err(|error| HistoryError::Storage(error.to_string()))
    }
}
