//! Range reads in two steps: [`plan`] searches the index under the lock, and [`Plan::finish`]
//! fetches, filters, sorts and limits without it. Used both for client reads and for ranges inside
//! a write.

use bytes::Bytes;

use super::core::{Core, decode, missing};
use super::index::{KeyRange, Located, Rev};
use crate::error::EtcdError;
use crate::pb::etcdserverpb::range_request::{SortOrder, SortTarget};
use crate::pb::etcdserverpb::{RangeRequest, RangeResponse, ResponseHeader};
use crate::pb::mvccpb::KeyValue;

/// A version to return.
struct Found {
    located: Located,
    cached: Cached,
}

/// The data of a version that was available under the lock.
enum Cached {
    /// Only the key, which is all that the request needs.
    Key(Bytes),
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

/// Whether the index alone can serve the request. The response then omits leases, as etcd's does.
fn is_index_only(request: &RangeRequest) -> bool {
    request.keys_only && request.sort_target() != SortTarget::Value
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

/// Searches the index. Revisions from `compacted` to `newest` are readable.
pub(crate) fn plan(
    core: &Core,
    newest: i64,
    compacted: i64,
    request: &RangeRequest,
) -> Result<Plan, EtcdError> {
    let revision = read_revision(request.revision, newest, compacted)?;
    // One extra key shows whether to set `more`.
    let wanted = if request.limit <= 0 || !is_key_order(request) || has_revision_filters(request) {
        usize::MAX
    } else {
        usize::try_from(request.limit)
            .unwrap_or(usize::MAX)
            .saturating_add(1)
    };
    let index_only = is_index_only(request);
    let mut plan = Plan {
        newest,
        count: 0,
        found: Vec::new(),
    };
    core.index.visit(
        KeyRange::new(&request.key, &request.range_end),
        revision,
        |key, located| {
            plan.count += 1;
            if !request.count_only && plan.found.len() < wanted {
                let cached = if index_only {
                    Cached::Key(Bytes::copy_from_slice(key))
                } else {
                    let record = core.cache.get(located.modified);
                    record.map_or(Cached::Nothing, Cached::Record)
                };
                plan.found.push(Found { located, cached });
            }
        },
    );
    Ok(plan)
}

impl Plan {
    /// Builds the response when no compaction can delete a record concurrently.
    pub fn finish_pinned(
        self,
        request: &RangeRequest,
        fetch: Fetch<'_>,
    ) -> Result<RangeResponse, EtcdError> {
        let fetched = |rev| fetch(rev)?.ok_or_else(|| missing(rev)).map(Some);
        let response = self.finish(request, &fetched)?;
        Ok(response.expect("a missing record was turned into an error"))
    }

    /// Builds the response. Returns `None` if a compaction deleted a record after planning.
    pub fn finish(
        self,
        request: &RangeRequest,
        fetch: Fetch<'_>,
    ) -> Result<Option<RangeResponse>, EtcdError> {
        let mut kvs = Vec::with_capacity(self.found.len());
        for found in self.found {
            let rev = found.located.modified;
            let kv = match found.cached {
                Cached::Key(key) => key_only(key, found.located),
                Cached::Record(record) => decode(rev, record)?,
                Cached::Nothing => match fetch(rev)? {
                    Some(kv) => kv,
                    None => return Ok(None),
                },
            };
            kvs.push(kv);
        }
        kvs.retain(|kv| passes_filters(request, kv));
        sort(request, &mut kvs);
        let limit = usize::try_from(request.limit).unwrap_or(0);
        let more = limit > 0 && kvs.len() > limit;
        if more {
            kvs.truncate(limit);
        }
        if request.keys_only {
            for kv in &mut kvs {
                kv.value = Bytes::new();
            }
        }
        let header = Some(ResponseHeader {
            revision: self.newest,
            ..ResponseHeader::default()
        });
        Ok(Some(RangeResponse {
            header,
            kvs,
            more,
            count: self.count,
        }))
    }
}

fn key_only(key: Bytes, located: Located) -> KeyValue {
    KeyValue {
        key,
        create_revision: located.created,
        mod_revision: located.modified.main,
        version: located.version,
        ..KeyValue::default()
    }
}

fn passes_filters(request: &RangeRequest, kv: &KeyValue) -> bool {
    let within = |number: i64, min: i64, max: i64| {
        (max == 0 || number <= max) && (min == 0 || number >= min)
    };
    within(
        kv.mod_revision,
        request.min_mod_revision,
        request.max_mod_revision,
    ) && within(
        kv.create_revision,
        request.min_create_revision,
        request.max_create_revision,
    )
}

/// Sorts as requested. The input is in ascending key order.
fn sort(request: &RangeRequest, kvs: &mut [KeyValue]) {
    let target = request.sort_target();
    let order = match request.sort_order() {
        SortOrder::None if target != SortTarget::Key => SortOrder::Ascend,
        order => order,
    };
    if order == SortOrder::None || (target == SortTarget::Key && order == SortOrder::Ascend) {
        return;
    }
    let compare = |a: &KeyValue, b: &KeyValue| match target {
        SortTarget::Key => a.key.cmp(&b.key),
        SortTarget::Version => a.version.cmp(&b.version),
        SortTarget::Create => a.create_revision.cmp(&b.create_revision),
        SortTarget::Mod => a.mod_revision.cmp(&b.mod_revision),
        SortTarget::Value => a.value.cmp(&b.value),
    };
    match order {
        SortOrder::Descend => kvs.sort_by(|a, b| compare(b, a)),
        _ => kvs.sort_by(compare),
    }
}
