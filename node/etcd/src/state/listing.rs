//! Reads ranges of any size in key order, a few records at a time.
//!
//! A [`Listing`] [pins](super::pins) its revision, so the index and the engine keep its versions
//! while writes and compactions go on. It is read in two passes. The first measures it from the
//! index and the records' sizes, because a gRPC message begins with its length. The second yields
//! the records. A stored record is an encoded `KeyValue`, so it is never decoded.
//!
//! Between two steps a reader holds only a [`Cursor`], from which it can also repeat a step.

use std::ops::ControlFlow;
use std::time::Instant;

use bytes::Bytes;
use prost::Message as _;
use prost::encoding::encoded_len_varint;

use super::core::{Core, decode, missing};
use super::index::{KeyRange, Located, continue_if};
use super::pins::PinId;
use super::read_ahead::ReadAhead;
use super::view::ReadView;
use super::{range, records};
use crate::error::EtcdError;
use crate::limits::{LISTING_BATCH_BYTES, LISTING_BATCH_KEYS};
use crate::pb::etcdserverpb::RangeRequest;
use crate::pb::etcdserverpb::range_request::{SortOrder, SortTarget};

/// Whether a range's keys are returned in the order of the index.
pub(crate) fn is_listable(request: &RangeRequest) -> bool {
    request.sort_target() == SortTarget::Key && request.sort_order() != SortOrder::Descend
}

/// One range, or the ranges of a transaction, at a pinned revision.
pub(crate) struct Listing {
    view: ReadView,
    pin: PinId,
    /// The oldest revision that it may read.
    oldest_revision: i64,
    /// The current revision when it began.
    revision: i64,
    /// The state's number of restores when it began.
    restores: u64,
    sections: Vec<Section>,
    /// The position that the first pass has reached.
    measured: Cursor,
}

/// One range of a listing, and what the first pass has found of it.
pub(crate) struct Section {
    /// The request, with an explicit revision.
    request: RangeRequest,
    /// The number of keys in the response.
    pub keys: usize,
    /// The encoded size of the response's `kvs`.
    pub kvs_bytes: usize,
    /// The response's `more`.
    pub more: bool,
    /// The response's `count`.
    pub count: i64,
}

/// A position in a listing. The default is its start.
#[derive(Clone, Debug, Default)]
pub(crate) struct Cursor {
    /// The number of finished sections.
    pub section: usize,
    /// The number of keys that were returned of the current section.
    pub keys: usize,
    /// The encoded size of the keys that were returned of the current section.
    kvs_bytes: usize,
    /// The lowest key that was not visited yet; `None` at the start of a section.
    from: Option<Bytes>,
}

impl Cursor {
    pub const fn is_at_section_start(&self) -> bool {
        self.from.is_none()
    }

    fn next_section(&mut self) {
        *self = Self {
            section: self.section + 1,
            ..Self::default()
        };
    }

    fn advance_past(&mut self, key: &[u8]) {
        self.from = Some([key, &[0]].concat().into());
    }
}

/// The next few keys of a range, copied so that the index is not locked while records are read.
#[derive(Default)]
struct Batch {
    key_bytes: Vec<u8>,
    /// The position of each version's key in `key_bytes`.
    versions: Vec<(std::ops::Range<usize>, Version)>,
    is_last: bool,
}

/// What the in-memory state knows about a version.
struct Version {
    located: Located,
    /// The version's lease, if the response can be built without reading the record.
    lease: Option<i64>,
    /// The version's record, if it is needed and in the cache of recent writes.
    cached: Option<Bytes>,
}

impl Batch {
    fn iter(&self) -> impl DoubleEndedIterator<Item = (&[u8], &Version)> {
        let versions = self.versions.iter();
        versions.map(|(key, version)| (&self.key_bytes[key.clone()], version))
    }
}

/// The size of a record as an element of `kvs`, which has a tag of one byte and a length.
fn field_bytes(record_bytes: usize) -> usize {
    1 + encoded_len_varint(record_bytes as u64) + record_bytes
}

impl ReadView {
    /// Guesses the size of a range's response from its first record and its first batch of keys. The
    /// guess is 0 for a single key, and if the response leaves out values or keys.
    pub(crate) fn estimate_bytes(&self, request: &RangeRequest) -> usize {
        let is_partial =
            request.keys_only || request.count_only || range::has_revision_filters(request);
        if request.range_end.is_empty() || is_partial {
            return 0;
        }
        let keys_max = range::limit(request).min(LISTING_BATCH_KEYS);
        let mut keys = 0;
        let mut first = None;
        if let Ok(core) = self.readable() {
            let range = KeyRange::new(&request.key, &request.range_end);
            let _ = core.index.visit(range, core.readable, |_, located| {
                first.get_or_insert(located.modified);
                keys += 1;
                continue_if(keys < keys_max)
            });
        }
        // The read itself reports any error.
        let size_of = |rev| {
            self.shared
                .engine
                .value_bytes(&records::lookup_key(rev))
                .ok()?
        };
        keys * first.and_then(size_of).unwrap_or(0)
    }

    /// Begins the listing of one range, which must be [listable](is_listable).
    pub(crate) fn list(&self, request: &RangeRequest) -> Result<Listing, EtcdError> {
        let core = self.readable()?;
        let revision = range::read_revision(request.revision, core.readable, core.compacted)?;
        let mut listing = Listing::pin(self, &core, revision);
        listing.add(request);
        Ok(listing)
    }
}

impl Listing {
    /// Begins an empty listing. `oldest_revision` must not be compacted in `core`. The caller holds
    /// the lock of `core`, so no compaction can come before the pin.
    pub(super) fn pin(view: &ReadView, core: &Core, oldest_revision: i64) -> Self {
        Self {
            view: view.clone(),
            pin: view.shared.pins.add(oldest_revision, Instant::now()),
            oldest_revision,
            revision: core.readable,
            restores: core.restores,
            sections: Vec::new(),
            measured: Cursor::default(),
        }
    }

    /// Adds a range whose revision is pinned.
    pub(super) fn add(&mut self, request: &RangeRequest) {
        let mut request = request.clone();
        if request.revision <= 0 {
            request.revision = self.revision;
        }
        self.sections.push(Section {
            request,
            keys: 0,
            kvs_bytes: 0,
            more: false,
            count: 0,
        });
    }

    /// The revision for the response's header.
    pub const fn revision(&self) -> i64 {
        self.revision
    }

    pub fn sections(&self) -> &[Section] {
        &self.sections
    }

    /// The encoded size of the `kvs` of all sections.
    pub fn kvs_bytes(&self) -> usize {
        self.sections.iter().map(|section| section.kvs_bytes).sum()
    }

    pub const fn is_measured(&self) -> bool {
        self.measured.section == self.sections.len()
    }

    /// Measures one batch of keys. It may block.
    pub fn measure_batch(&mut self) -> Result<(), EtcdError> {
        if self.is_measured() {
            return Ok(());
        }
        let index = self.measured.section;
        let section = &self.sections[index];
        // One extra key shows whether to set `more`.
        let keys_left = (range::limit(&section.request) - section.keys).saturating_add(1);
        let batch = self.batch(&self.measured, keys_left)?;
        let wanted = batch
            .iter()
            .filter(|(_, version)| range::passes_filters(&section.request, version.located));
        let mut keys = section.keys;
        let mut kvs_bytes = section.kvs_bytes;
        let mut more = false;
        let mut records = ReadAhead::new(&*self.view.shared.engine);
        for (key, version) in wanted {
            if keys == range::limit(&section.request) {
                more = true;
                break;
            }
            keys += 1;
            kvs_bytes +=
                field_bytes(self.record_bytes(&section.request, key, version, &mut records)?);
        }
        drop(records);
        let mut count = 0;
        if more || batch.is_last {
            let request = &section.request;
            let range = KeyRange::new(&request.key, &request.range_end);
            count = self.with_core(|core| core.index.count(range, request.revision))?;
            self.measured.next_section();
        } else if let Some((last_key, _)) = batch.iter().next_back() {
            self.measured.advance_past(last_key);
        }
        let section = &mut self.sections[index];
        section.keys = keys;
        section.kvs_bytes = kvs_bytes;
        section.more = more;
        section.count = count.cast_signed();
        Ok(())
    }

    /// Passes up to a batch of the current section's records to `take`, until that breaks, and
    /// advances `cursor` past them. The listing must be measured. It blocks.
    pub fn read_batch(
        &self,
        cursor: &mut Cursor,
        mut take: impl FnMut(&[u8]) -> Result<ControlFlow<()>, EtcdError>,
    ) -> Result<(), EtcdError> {
        let section = &self.sections[cursor.section];
        let batch = self.batch(cursor, section.keys - cursor.keys)?;
        let mut records = ReadAhead::new(&*self.view.shared.engine);
        let mut last_key = None;
        for (key, version) in batch.iter() {
            if cursor.keys == section.keys {
                break;
            }
            last_key = Some(key);
            if !range::passes_filters(&section.request, version.located) {
                continue;
            }
            let record = self.record(&section.request, key, version, &mut records)?;
            cursor.keys += 1;
            cursor.kvs_bytes += field_bytes(record.len());
            if take(&record)?.is_break() {
                break;
            }
        }
        // The message's length has already been sent, so the records must add up to exactly what
        // was measured. Anything else would give the client wrong data.
        match last_key {
            _ if (cursor.keys, cursor.kvs_bytes) == (section.keys, section.kvs_bytes) => {
                cursor.next_section();
            }
            Some(key) if cursor.keys < section.keys && cursor.kvs_bytes < section.kvs_bytes => {
                cursor.advance_past(key);
            }
            _ => {
                return Err(EtcdError::Storage(
                    "a listing changed after it was measured".to_owned(),
                ));
            }
        }
        Ok(())
    }

    /// The encoded `KeyValue` that `request` returns for a version.
    fn record(
        &self,
        request: &RangeRequest,
        key: &[u8],
        version: &Version,
        records: &mut ReadAhead<'_>,
    ) -> Result<Bytes, EtcdError> {
        let located = version.located;
        let lease = if let Some(lease) = version.lease {
            lease
        } else {
            let record = match &version.cached {
                Some(cached) => Some(cached.clone()),
                None => records.fetch_encoded(located.modified)?,
            };
            let record = record.ok_or_else(|| self.explain_missing(located))?;
            if !request.keys_only {
                return Ok(record);
            }
            decode(located.modified, record)?.lease
        };
        let kv = range::key_only(Bytes::copy_from_slice(key), located, lease);
        Ok(kv.encode_to_vec().into())
    }

    /// The size of [`Listing::record`].
    fn record_bytes(
        &self,
        request: &RangeRequest,
        key: &[u8],
        version: &Version,
        records: &mut ReadAhead<'_>,
    ) -> Result<usize, EtcdError> {
        let engine = &*self.view.shared.engine;
        if request.keys_only {
            return Ok(self.record(request, key, version, records)?.len());
        }
        if let Some(cached) = &version.cached {
            return Ok(cached.len());
        }
        let bytes = engine.value_bytes(&records::lookup_key(version.located.modified))?;
        bytes.ok_or_else(|| self.explain_missing(version.located))
    }

    /// The batch at `cursor`, of a section that returns at most `keys_left` more keys.
    fn batch(&self, cursor: &Cursor, keys_left: usize) -> Result<Batch, EtcdError> {
        let request = &self.sections[cursor.section].request;
        let keys_max = if range::has_revision_filters(request) {
            LISTING_BATCH_KEYS
        } else {
            keys_left.min(LISTING_BATCH_KEYS)
        };
        let from = cursor.from.as_ref().unwrap_or(&request.key);
        let mut batch = Batch::default();
        let mut collect = |core: &Core, key: &[u8], located: Located, is_newest| {
            if batch.versions.len() == keys_max || batch.key_bytes.len() >= LISTING_BATCH_BYTES {
                return ControlFlow::Break(());
            }
            let start = batch.key_bytes.len();
            let lease = range::lease_without_record(core, request, key, is_newest);
            let version = Version {
                located,
                lease,
                cached: (lease.is_none().then(|| core.cache.get(located.modified))).flatten(),
            };
            batch.key_bytes.extend_from_slice(key);
            batch.versions.push((start..start + key.len(), version));
            ControlFlow::Continue(())
        };
        let range = KeyRange::new(from, &request.range_end);
        let visit = |core: &Core| {
            let visit_key = |key: &[u8], located, is_newest| collect(core, key, located, is_newest);
            core.index
                .visit_with_newest(range, request.revision, visit_key)
        };
        batch.is_last = request.count_only || self.with_core(visit)?.is_continue();
        Ok(batch)
    }

    /// Runs `read` on the in-memory state, unless that has lost versions of this listing.
    fn with_core<T>(&self, read: impl FnOnce(&Core) -> T) -> Result<T, EtcdError> {
        self.view.shared.pins.record_read(self.pin, Instant::now());
        let core = self.view.readable()?;
        if core.restores != self.restores || core.complete_from > self.oldest_revision {
            return Err(EtcdError::ListingExpired);
        }
        Ok(read(&core))
    }

    /// The error for a missing record. Records are read without the lock, so a sweep or a restore
    /// may just have removed it.
    fn explain_missing(&self, located: Located) -> EtcdError {
        let expired = self.with_core(|_| ()).err();
        expired.unwrap_or_else(|| missing(located.modified))
    }
}

impl Drop for Listing {
    fn drop(&mut self) {
        self.view.shared.pins.remove(self.pin);
    }
}
