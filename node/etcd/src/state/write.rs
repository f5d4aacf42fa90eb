//! A write transaction: one revision's changes, applied to memory and to the engine batch.

use std::sync::Arc;

use bytes::Bytes;
use parking_lot::RwLockWriteGuard;
use prost::Message as _;
use standby_store::engine::{Batch, Engine};

use super::core::{Core, decode, fetch, missing};
use super::counters::{DELETES, PUTS};
use super::index::{KeyRange, Located, Rev};
use super::ledger::{SharedLedger, Stored, record_cost};
use super::{EventSink, range, records};
use crate::error::EtcdError;
use crate::limits::{
    CHANGES_PER_APPLY, DELETE_KEYS_BYTES, MEMORY_PER_WRITE_BYTES, RECORDS_PER_APPLY_BYTES,
    RECORDS_PER_PART,
};
use crate::memory::{Allowance, Memory};
use crate::pb::etcdserverpb::{RangeRequest, RangeResponse};
use crate::pb::mvccpb::{Event, KeyValue};
use crate::pb::statepb;
use crate::watch::{Interest, RevisionEvents, delivery_bytes};

/// The current and compacted revisions after all applied entries, including unpublished ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Head {
    pub revision: i64,
    pub compacted: i64,
}

/// The effects of an apply group outside the in-memory state.
#[derive(Default)]
pub(crate) struct Group {
    pub batch: Batch,
    /// Total size of the records in the batch.
    pub records_bytes: usize,
    /// The events to publish.
    pub events: Vec<RevisionEvents>,
    /// The memory that delivering the events takes.
    pub events_bytes: u64,
    /// The limits on events and responses.
    pub memory: Memory,
    pub ledger: Option<SharedLedger>,
    /// Decides which events are collected.
    pub sink: Option<Arc<dyn EventSink>>,
    /// Whether some of the group's records are in the engine before its batch.
    pub is_partly_written: bool,
    /// The epoch of a new history, if the group started one.
    pub history: Option<u64>,
    /// The revision that the group's last entry jumped to, if it did.
    pub jumped_to: Option<i64>,
    /// Whether the group finishes a compaction's deletions.
    pub swept: bool,
    /// Whether the group changes users or roles.
    pub changes_auth: bool,
}

impl Group {
    /// Whether the group must end before the next entry.
    pub fn is_full(&self) -> bool {
        self.batch.changes.len() >= CHANGES_PER_APPLY
            || self.is_partly_written
            || self.jumped_to.is_some()
            || self.events_bytes > MEMORY_PER_WRITE_BYTES
            || self.records_bytes
                >= self
                    .memory
                    .record_cache_bytes()
                    .min(RECORDS_PER_APPLY_BYTES)
    }
}

/// The changes of one entry. They all get the revision after `base`; if there are none, the
/// revision does not advance.
pub(crate) struct WriteTxn<'a> {
    pub core: RwLockWriteGuard<'a, Core>,
    engine: &'a dyn Engine,
    pub group: &'a mut Group,
    base: i64,
    compacted: i64,
    changes: u32,
    events: Vec<Event>,
    events_bytes: u64,
    response_memory: Allowance,
    is_response_dropped: bool,
}

impl<'a> WriteTxn<'a> {
    pub fn new(
        core: RwLockWriteGuard<'a, Core>,
        engine: &'a dyn Engine,
        group: &'a mut Group,
        head: Head,
    ) -> Self {
        let Head {
            revision: base,
            compacted,
        } = head;
        Self {
            core,
            engine,
            response_memory: group.memory.write_response(),
            is_response_dropped: false,
            events_bytes: 0,
            group,
            base,
            compacted,
            changes: 0,
            events: Vec::new(),
        }
    }

    /// The newest revision visible to this write.
    pub fn newest(&self) -> i64 {
        if self.changes > 0 {
            self.base + 1
        } else {
            self.base
        }
    }

    /// The revision before this write.
    pub const fn base(&self) -> i64 {
        self.base
    }

    /// The compacted revision.
    pub const fn compacted(&self) -> i64 {
        self.compacted
    }

    fn next_rev(&mut self) -> Rev {
        let rev = Rev {
            main: self.base + 1,
            sub: self.changes,
        };
        self.changes += 1;
        rev
    }

    /// Returns the record of a version just found in the index.
    pub fn record(&self, located: Located) -> Result<KeyValue, EtcdError> {
        let rev = located.modified;
        if let Some(record) = self.core.cache.get(rev) {
            return decode(rev, record);
        }
        fetch(self.engine, rev)?.ok_or_else(|| missing(rev))
    }

    /// Reads a key, including this write's own changes.
    pub fn get(&self, key: &[u8]) -> Result<Option<KeyValue>, EtcdError> {
        let located = self.core.index.get(key, self.newest());
        located.map(|located| self.record(located)).transpose()
    }

    /// Reads a key as it was before this revision, for events. Call it before changing the key.
    fn previous(&self, key: &[u8]) -> Result<Option<KeyValue>, EtcdError> {
        let located = self.core.index.get(key, self.base);
        located.map(|located| self.record(located)).transpose()
    }

    /// What the watchers need of a change to `key`.
    fn interest(&self, key: &Bytes) -> Interest {
        let sink = self.group.sink.as_ref();
        sink.map_or(Interest::Skip, |sink| sink.interest(key))
    }

    /// Puts `key`. The caller has checked that the lease exists.
    pub fn put(&mut self, key: &Bytes, value: Bytes, lease: i64) -> Result<(), EtcdError> {
        PUTS.inc();
        let rev = self.next_rev();
        let memory_before = self.core.footprint().total();
        let (previous, located) = self.core.index.put(key, rev);
        let interest = self.interest(key);
        let prev_kv = match (interest, previous) {
            (Interest::WithPrevious, Some(previous)) => Some(self.record(previous)?),
            _ => None,
        };
        let kv = KeyValue {
            key: key.clone(),
            create_revision: located.created,
            mod_revision: rev.main,
            version: located.version,
            value,
            lease,
        };
        self.store(rev, &kv, interest, prev_kv)?;
        self.core.leases.bind(key, lease);
        self.book(&kv, memory_before);
        Ok(())
    }

    /// Deletes the range's existing keys, and returns how many there were.
    pub fn delete_range(&mut self, key: &[u8], range_end: &[u8]) -> Result<i64, EtcdError> {
        DELETES.inc();
        let range = KeyRange::new(key, range_end);
        let mut deleted = 0;
        loop {
            // The search skips the keys that earlier rounds deleted.
            let (keys, has_more) = (self.core.index).keys(range, self.newest(), DELETE_KEYS_BYTES);
            keys.iter().try_for_each(|key| self.delete(key))?;
            deleted += keys.len();
            if !has_more {
                return Ok(i64::try_from(deleted).expect("the key count fits in i64"));
            }
        }
    }

    fn delete(&mut self, key: &Bytes) -> Result<(), EtcdError> {
        let interest = self.interest(key);
        let prev_kv = match interest {
            Interest::WithPrevious => self.previous(key)?,
            Interest::Events | Interest::Skip => None,
        };
        let rev = self.next_rev();
        let memory_before = self.core.footprint().total();
        self.core.index.delete(key, rev);
        let kv = KeyValue {
            key: key.clone(),
            ..KeyValue::default()
        };
        self.store(rev, &kv, interest, prev_kv)?;
        self.core.leases.detach(key);
        self.book(&kv, memory_before);
        Ok(())
    }

    /// Books a new version to the tenants of its key.
    fn book(&self, kv: &KeyValue, memory_before: u64) {
        if let Some(ledger) = &self.group.ledger {
            let change = Stored {
                disk_bytes: if records::is_tombstone(kv) {
                    0
                } else {
                    record_cost(kv.encoded_len())
                },
                memory_bytes: self.core.footprint().total().cast_signed()
                    - memory_before.cast_signed(),
            };
            ledger.write().book(&kv.key, change);
        }
    }

    fn store(
        &mut self,
        rev: Rev,
        kv: &KeyValue,
        interest: Interest,
        prev_kv: Option<KeyValue>,
    ) -> Result<(), EtcdError> {
        let record = records::encode_record(kv);
        self.group.records_bytes += record.len();
        self.group
            .batch
            .put(records::record_key(rev), record.clone());
        if interest != Interest::Skip {
            // Decode again, so that the event references the record and not the request buffer.
            self.collect(records::event(decode(rev, record.clone())?, prev_kv));
        }
        self.core.cache.push(rev, record);
        if self.changes.is_multiple_of(RECORDS_PER_PART) {
            self.write_part()?;
        }
        Ok(())
    }

    /// Adds an event. Under a memory limit, the watchers of a large revision read it from the history
    /// instead, where they can wait for its memory.
    fn collect(&mut self, event: Event) {
        let bytes = delivery_bytes(&event);
        self.events_bytes += bytes;
        self.group.events_bytes += bytes;
        self.events.push(event);
        if self.events_bytes > MEMORY_PER_WRITE_BYTES
            && self.group.memory.limit().is_some()
            && let Some(sink) = &self.group.sink
        {
            let dropped = self.events.drain(..).filter_map(|event| event.kv);
            dropped.for_each(|kv| sink.omit(&kv.key));
        }
    }

    /// Moves the group's records so far to the engine. They are above the readable revision, and a
    /// restart before the group's batch removes them.
    fn write_part(&mut self) -> Result<(), EtcdError> {
        let changes = &mut self.group.batch.changes;
        let new_records = changes.extract_if(.., |(key, value)| {
            value.is_some() && records::record_rev(key).is_some()
        });
        let mut part = Batch {
            changes: new_records.collect(),
        };
        part.put(records::META_PARTIAL, Bytes::new());
        // On a full disk the write blocks until there is space, and readers must go on.
        RwLockWriteGuard::unlocked(&mut self.core, || self.engine.write(part))?;
        self.group.is_partly_written = true;
        self.core.cache.trim(0);
        Ok(())
    }

    /// Creates a lease, or replaces its grant.
    pub fn grant_lease(&mut self, id: i64, ttl_s: i64, granted_index: u64) {
        self.core.leases.grant(id, ttl_s, granted_index);
        let lease = statepb::Lease {
            ttl_s,
            granted_index,
        };
        self.group
            .batch
            .put(records::lease_key(id), lease.encode_to_vec());
    }

    /// Removes a lease whose keys are already deleted.
    pub fn remove_lease(&mut self, id: i64) {
        self.core.leases.revoke(id);
        self.group.batch.remove(records::lease_key(id));
    }

    /// Reads a range for the response, including this write's own changes. The result is empty if
    /// the response is dropped.
    pub fn range(&mut self, request: &RangeRequest) -> Result<RangeResponse, EtcdError> {
        if !self.is_response_dropped {
            let newest = self.newest();
            let memory = &mut self.response_memory;
            let fetch = |rev| fetch(self.engine, rev);
            let plan = range::plan(&self.core, newest, self.compacted, request, memory);
            match plan.and_then(|plan| plan.finish_pinned(request, &fetch, memory)) {
                Err(EtcdError::ResponseTooLarge) => self.is_response_dropped = true,
                response => return response,
            }
        }
        Ok(RangeResponse::default())
    }

    /// Reserves memory for `kv` in the response, and returns whether the response still fits.
    pub fn reserve(&mut self, kv: &KeyValue) -> bool {
        if !self.is_response_dropped {
            let bytes = 2 * (kv.key.len() + kv.value.len()) as u64;
            self.is_response_dropped = !self.response_memory.grow(bytes);
        }
        !self.is_response_dropped
    }

    /// Returns `response` unless a part of it did not fit in memory. The write takes effect either
    /// way, because free memory differs between nodes.
    pub fn respond<T>(&self, response: T) -> Result<T, EtcdError> {
        if self.is_response_dropped {
            Err(EtcdError::ResponseDropped)
        } else {
            Ok(response)
        }
    }

    /// Finishes the write and returns the newest revision.
    pub fn finish(self) -> i64 {
        let newest = self.newest();
        if self.changes > 0 && self.group.sink.is_some() {
            self.group.events.push(RevisionEvents {
                revision: newest,
                events: self.events,
            });
        }
        newest
    }
}
