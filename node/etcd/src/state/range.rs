//! Range reads in two steps: [`plan`] searches the index under the lock, and [`Plan::finish`]
//! sorts, limits and fetches without it. Used both for client reads and for ranges inside
//! a write.

use std::cmp::Ordering;
use std::ops::ControlFlow;

use bytes::Bytes;

use super::core::{Core, decode, missing};
use super::index::{KeyRange, Located, Rev};
use crate::error::EtcdError;
use crate::limits::MEMORY_RESPONSE_KEY_BYTES;
use crate::memory::Allowance;
use crate::pb::etcdserverpb::range_request::{SortOrder, SortTarget};
use crate::pb::etcdserverpb::{RangeRequest, RangeResponse};
use crate::pb::mvccpb::KeyValue;

/// A version to return.
struct Found {
    located: Located,
    cached: Cached,
}

/// The data of a version that was available under the lock.
enum Cached {
    /// The key and its lease, which are all that the request needs.
    Key(Bytes, i64),
    /// The cached record.
    Record(Bytes),
    /// Nothing: the record must be fetched from the engine.
    Nothing,
}

/// The versions that the index found for a range.
pub(crate) struct Plan {
    /// The current revision at planning time, for the header.
    newest: i64,
    count: i64,
    found: Vec<Found>,
}

/// Fetches an uncached record. Returns `None` if a compaction deleted it.
pub(crate) type Fetch<'a> = &'a dyn Fn(Rev) -> Result<Option<KeyValue>, EtcdError>;

/// Whether the limit applies in key order. It does with `SortOrder::None` even if a sort target is
/// set, because etcd then sorts after limiting.
pub(crate) fn is_key_order(request: &RangeRequest) -> bool {
    request.sort_order() == SortOrder::None
        || (request.sort_target() == SortTarget::Key && request.sort_order() == SortOrder::Ascend)
}

/// Whether the request filters by create or mod revision.
pub(crate) const fn has_revision_filters(request: &RangeRequest) -> bool {
    request.min_mod_revision != 0
        || request.max_mod_revision != 0
        || request.min_create_revision != 0
        || request.max_create_revision != 0
}

/// The lease of a version, if the request can then be answered without reading the record. That
/// needs a request without values, and the key's newest version, because only its lease is in
/// memory. etcd 3.7 omits the lease from such responses (etcd#22209), which breaks Vitess'
/// `TryLock`.
pub(super) fn lease_without_record(
    core: &Core,
    request: &RangeRequest,
    key: &[u8],
    is_newest: bool,
) -> Option<i64> {
    let is_enough = is_newest && request.keys_only && request.sort_target() != SortTarget::Value;
    is_enough.then(|| core.leases.of_key(key).unwrap_or(0))
}

/// Resolves and validates the revision to read at.
pub(crate) fn read_revision(requested: i64, newest: i64, compacted: i64) -> Result<i64, EtcdError> {
    if requested > newest {
        return Err(EtcdError::FutureRevision);
    }
    let revision = if requested <= 0 { newest } else { requested };
    if revision < compacted {
        Err(EtcdError::Compacted)
    } else {
        Ok(revision)
    }
}

/// The maximum number of keys in the response.
pub(super) fn limit(request: &RangeRequest) -> usize {
    let limit = usize::try_from(request.limit).ok();
    limit.filter(|limit| *limit > 0).unwrap_or(usize::MAX)
}

/// Searches the index. Revisions from `compacted` to `newest` are readable.
/// Fails if the keys that it finds outgrow `memory`.
pub(crate) fn plan(
    core: &Core,
    newest: i64,
    compacted: i64,
    request: &RangeRequest,
    memory: &mut Allowance,
) -> Result<Plan, EtcdError> {
    let revision = read_revision(request.revision, newest, compacted)?;
    let range = KeyRange::new(&request.key, &request.range_end);
    // One extra key shows whether to set `more`.
    let wanted = limit(request).saturating_add(1);
    let stops_early = is_key_order(request) && !has_revision_filters(request);
    let mut found = Vec::new();
    let mut visited = 0;
    let mut reserved = 0;
    let collect = |key: &[u8], located, is_newest| {
        if request.count_only || (stops_early && found.len() == wanted) {
            return ControlFlow::Break(Ok(()));
        }
        visited += 1;
        if !memory.visit() {
            return ControlFlow::Break(Err(EtcdError::ResponseTooLarge));
        }
        if !passes_filters(request, located) {
            return ControlFlow::Continue(());
        }
        if found.len() == wanted.saturating_mul(2) {
            keep_best(request, &mut found, wanted);
        }
        if found.len() == reserved {
            reserved += 1;
            let bytes = MEMORY_RESPONSE_KEY_BYTES + key.len() as u64;
            if !memory.grow(bytes) {
                return ControlFlow::Break(Err(EtcdError::ResponseTooLarge));
            }
        }
        let cached = if let Some(lease) = lease_without_record(core, request, key, is_newest) {
            Cached::Key(Bytes::copy_from_slice(key), lease)
        } else {
            let record = core.cache.get(located.modified);
            record.map_or(Cached::Nothing, Cached::Record)
        };
        found.push(Found { located, cached });
        ControlFlow::Continue(())
    };
    let count = match core.index.visit_with_newest(range, revision, collect) {
        ControlFlow::Continue(()) => visited,
        ControlFlow::Break(stopped) => stopped.map(|()| core.index.count(range, revision))?,
    };
    Ok(Plan {
        newest,
        count: i64::try_from(count).expect("the key count fits in i64"),
        found,
    })
}

/// Keeps the `wanted` versions that come first in the request's order, if the index tells which
/// they are. Sorting them together with later keys gives the same result as sorting all.
fn keep_best(request: &RangeRequest, found: &mut Vec<Found>, wanted: usize) {
    match (request.sort_target(), request.sort_order()) {
        (SortTarget::Value, _) => {}
        (SortTarget::Key, SortOrder::Descend) => drop(found.drain(..found.len() - wanted)),
        _ => {
            sort_by_index(request, found);
            found.truncate(wanted);
        }
    }
}

impl Plan {
    /// Builds the response when no compaction can delete a record concurrently.
    pub fn finish_pinned(
        self,
        request: &RangeRequest,
        fetch: Fetch<'_>,
        memory: &mut Allowance,
    ) -> Result<RangeResponse, EtcdError> {
        let fetched = |rev| fetch(rev)?.ok_or_else(|| missing(rev)).map(Some);
        let response = self.finish(request, &fetched, memory)?;
        Ok(response.expect("a missing record was turned into an error"))
    }

    /// Builds the response. Returns `None` if a compaction deleted a record after planning.
    /// Fails if it outgrows `memory`.
    pub fn finish(
        mut self,
        request: &RangeRequest,
        fetch: Fetch<'_>,
        memory: &mut Allowance,
    ) -> Result<Option<RangeResponse>, EtcdError> {
        let limit = limit(request);
        let more = self.found.len() > limit;
        let by_value = request.sort_target() == SortTarget::Value;
        if !by_value {
            // The index has the sort key, so only the records in the response are fetched.
            sort_by_index(request, &mut self.found);
            self.found.truncate(limit);
        }
        let mut kvs = Vec::with_capacity(self.found.len());
        for found in self.found {
            let rev = found.located.modified;
            let mut kv = match found.cached {
                Cached::Key(key, lease) => key_only(key, found.located, lease),
                Cached::Record(record) => decode(rev, record)?,
                Cached::Nothing => match fetch(rev)? {
                    Some(kv) => kv,
                    None => return Ok(None),
                },
            };
            if request.keys_only && !by_value && !kv.value.is_empty() {
                // The key is a slice of its record, and would keep the value in memory.
                kv.key = Bytes::copy_from_slice(&kv.key);
                kv.value = Bytes::new();
            }
            // The response is encoded into a second copy. The plan reserved the first of the key.
            let bytes = (kv.key.len() + 2 * kv.value.len()) as u64;
            if !memory.grow(bytes) {
                return Err(EtcdError::ResponseTooLarge);
            }
            kvs.push(kv);
        }
        if by_value {
            kvs.sort_by(|a, b| directed(request, a.value.cmp(&b.value)));
            kvs.truncate(limit);
        }
        if request.keys_only {
            for kv in &mut kvs {
                kv.value = Bytes::new();
            }
        }
        Ok(Some(RangeResponse {
            header: super::txn::header(self.newest),
            kvs,
            more,
            count: self.count,
        }))
    }
}

pub(super) fn key_only(key: Bytes, located: Located, lease: i64) -> KeyValue {
    KeyValue {
        key,
        lease,
        create_revision: located.created,
        mod_revision: located.modified.main,
        version: located.version,
        ..KeyValue::default()
    }
}

pub(super) fn passes_filters(request: &RangeRequest, located: Located) -> bool {
    let within = |number: i64, min: i64, max: i64| {
        (max == 0 || number <= max) && (min == 0 || number >= min)
    };
    within(
        located.modified.main,
        request.min_mod_revision,
        request.max_mod_revision,
    ) && within(
        located.created,
        request.min_create_revision,
        request.max_create_revision,
    )
}

/// Applies the request's sort order to an ascending comparison.
fn directed(request: &RangeRequest, ascending: Ordering) -> Ordering {
    match request.sort_order() {
        SortOrder::Descend => ascending.reverse(),
        SortOrder::None | SortOrder::Ascend => ascending,
    }
}

/// Sorts by any target but the value. The input is in ascending key order.
fn sort_by_index(request: &RangeRequest, found: &mut [Found]) {
    let number: fn(Located) -> i64 = match request.sort_target() {
        SortTarget::Version => |located| located.version,
        SortTarget::Create => |located| located.created,
        SortTarget::Mod => |located| located.modified.main,
        SortTarget::Key if request.sort_order() == SortOrder::Descend => return found.reverse(),
        SortTarget::Key | SortTarget::Value => return,
    };
    found.sort_by(|a, b| directed(request, number(a.located).cmp(&number(b.located))));
}
