//! What a log entry says about keys, as far as that is known without the state that it was applied to.
//!
//! To save memory, a recovery replaces each value by its [`digest`].

use std::collections::{BTreeMap, BTreeSet};
use std::ops::{Bound, RangeBounds};

use bytes::Bytes;
use standby_core::{Entry, EntryKind};
use xxhash_rust::xxh3::xxh3_128;

use super::budget::ITEM_BYTES;
use crate::command::{self, Command};
use crate::pb::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use crate::pb::etcdserverpb::request_op::Request;
use crate::pb::etcdserverpb::{Compare, PutRequest, RequestOp};
use crate::pb::mvccpb::KeyValue;
use crate::state::index::KeyRange;
use crate::state::records::is_tombstone;

/// A key as a report names it.
pub(super) fn quoted(key: &[u8]) -> String {
    format!("\"{}\"", key.escape_ascii())
}

pub(super) fn digest(value: &[u8]) -> Bytes {
    Bytes::copy_from_slice(&xxh3_128(value).to_be_bytes())
}

/// A command that may change keys.
pub(super) enum Write {
    Request(Request),
    RevokeLease(i64),
}

impl Write {
    pub fn in_entry(entry: Entry) -> Option<Self> {
        let payload = (entry.kind == EntryKind::Data).then_some(entry.payload)?;
        Self::of(command::decode(payload).ok()?)
    }

    pub fn of(command: Command) -> Option<Self> {
        Some(match command {
            Command::Put(put) => Self::Request(Request::RequestPut(put)),
            Command::DeleteRange(delete) => Self::Request(Request::RequestDeleteRange(delete)),
            Command::Txn(txn) => Self::Request(Request::RequestTxn(txn)),
            Command::RevokeLease(revoke) => Self::RevokeLease(revoke.id),
            _ => return None,
        })
    }

    /// The puts and deletions of all branches.
    pub fn changes(&self) -> Vec<&Request> {
        match self {
            Self::Request(request) => changes_of(request),
            Self::RevokeLease(_) => Vec::new(),
        }
    }

    pub fn puts(&self) -> impl Iterator<Item = &PutRequest> {
        self.changes()
            .into_iter()
            .filter_map(|change| match change {
                Request::RequestPut(put) => Some(put),
                _ => None,
            })
    }

    /// Replaces the values by digests.
    pub fn digested(mut self) -> Self {
        if let Self::Request(request) = &mut self {
            digest_request(request);
        }
        self
    }

    /// The keys that it may read or change, each as a key and a range end. A lease's keys are not among them.
    pub fn ranges(&self) -> Vec<(&[u8], &[u8])> {
        match self {
            Self::Request(request) => ranges_of(request),
            Self::RevokeLease(_) => Vec::new(),
        }
    }

    /// The memory that it takes once it is digested.
    pub fn bytes(&self) -> usize {
        let ranges = self.ranges().into_iter();
        ranges.fold(ITEM_BYTES, |bytes, (key, end)| {
            bytes + ITEM_BYTES + key.len() + end.len()
        })
    }

    /// The keys that it may change, for a report.
    pub fn names(&self) -> Vec<String> {
        if let Self::RevokeLease(id) = self {
            return vec![format!("the keys of lease {id:016x}")];
        }
        let name = |change: &Request| match change {
            Request::RequestPut(put) => Some(quoted(&put.key)),
            Request::RequestDeleteRange(delete) => Some(match &delete.range_end[..] {
                [] => quoted(&delete.key),
                [0] => format!("the keys from {} on", quoted(&delete.key)),
                end => format!("the keys from {} to {}", quoted(&delete.key), quoted(end)),
            }),
            _ => None,
        };
        self.changes().into_iter().filter_map(name).collect()
    }

    /// Whether the leases or the compaction of its time may have kept it from taking effect.
    pub fn may_be_refused(&self) -> bool {
        match self {
            Self::Request(request) => may_be_refused(request),
            Self::RevokeLease(_) => true,
        }
    }

    /// Whether the values that it leaves depend on the state.
    pub fn is_conditional(&self) -> bool {
        self.may_be_refused() || matches!(self, Self::Request(Request::RequestTxn(_)))
    }

    /// Whether it gets a revision in any state that accepts writes.
    pub fn is_plain_put(&self) -> bool {
        matches!(self, Self::Request(Request::RequestPut(_))) && !self.may_be_refused()
    }

    /// Whether it can have written `record`, or any record if that is `None`.
    pub fn may_produce(&self, record: Option<&KeyValue>) -> bool {
        if let Self::RevokeLease(_) = self {
            return record.is_none_or(is_tombstone);
        }
        self.changes()
            .into_iter()
            .any(|change| match (change, record) {
                (Request::RequestPut(put), Some(kv)) => {
                    !is_tombstone(kv)
                        && put.key == kv.key
                        && (put.ignore_value || put.value == kv.value)
                        && (put.ignore_lease || put.lease == kv.lease)
                }
                (Request::RequestDeleteRange(delete), Some(kv)) => {
                    is_tombstone(kv)
                        && covers(KeyRange::new(&delete.key, &delete.range_end), &kv.key)
                }
                _ => true,
            })
    }

    /// The puts that it has made if it got a revision, unless that depends on the state.
    pub fn certain_puts(&self) -> Option<Vec<&PutRequest>> {
        let writes = |request: &&Request| !changes_of(request).is_empty();
        let changes: Vec<_> = match self {
            Self::RevokeLease(_) => return None,
            Self::Request(Request::RequestTxn(txn)) => {
                let [mut success, failure] = [&txn.success, &txn.failure]
                    .map(|ops| requests(ops).filter(writes).collect::<Vec<_>>());
                if !success.is_empty() && !failure.is_empty() {
                    return None;
                }
                success.extend(failure);
                success
            }
            Self::Request(request) => vec![request],
        };
        let puts = changes.into_iter().map(|change| match change {
            Request::RequestPut(put) if !put.ignore_value && !put.ignore_lease => Some(put),
            _ => None,
        });
        puts.collect()
    }
}

pub(super) fn covers(range: KeyRange<'_>, key: &[u8]) -> bool {
    RangeBounds::<[u8]>::contains(&range.bounds(), key)
}

/// Whether a compare has the same result for digests as for the values.
pub(super) fn works_on_digests(compare: &Compare) -> bool {
    compare.target() != CompareTarget::Value
        || (matches!(compare.target_union, Some(TargetUnion::Value(_)))
            && matches!(
                compare.result(),
                CompareResult::Equal | CompareResult::NotEqual
            ))
}

fn may_be_refused(request: &Request) -> bool {
    match request {
        Request::RequestRange(range) => range.revision != 0,
        Request::RequestPut(put) => put.lease != 0 || put.ignore_value || put.ignore_lease,
        Request::RequestDeleteRange(_) => false,
        Request::RequestTxn(txn) => requests(&txn.success)
            .chain(requests(&txn.failure))
            .any(may_be_refused),
    }
}

pub(super) fn requests(ops: &[RequestOp]) -> impl Iterator<Item = &Request> {
    ops.iter().filter_map(|op| op.request.as_ref())
}

fn changes_of(request: &Request) -> Vec<&Request> {
    match request {
        Request::RequestRange(_) => Vec::new(),
        Request::RequestTxn(txn) => {
            let both = requests(&txn.success).chain(requests(&txn.failure));
            both.flat_map(changes_of).collect()
        }
        change => vec![change],
    }
}

fn ranges_of(request: &Request) -> Vec<(&[u8], &[u8])> {
    match request {
        Request::RequestRange(range) => vec![(&range.key, &range.range_end)],
        Request::RequestPut(put) => vec![(&put.key, &[])],
        Request::RequestDeleteRange(delete) => vec![(&delete.key, &delete.range_end)],
        Request::RequestTxn(txn) => {
            let compared = txn
                .compare
                .iter()
                .map(|compare| (&compare.key[..], &compare.range_end[..]));
            let both = requests(&txn.success).chain(requests(&txn.failure));
            compared.chain(both.flat_map(ranges_of)).collect()
        }
    }
}

/// The keys on which the outcome of some writes depends.
#[derive(Default)]
pub(super) struct Touched<'a> {
    /// Ranges by their first key. Each ends after all earlier ones, so only the last that begins at or
    /// before a key can cover it.
    ranges: BTreeMap<&'a [u8], KeyRange<'a>>,
    leases: BTreeSet<i64>,
}

impl<'a> Touched<'a> {
    pub fn by(writes: impl Iterator<Item = &'a Write>) -> Self {
        let mut touched = Self::default();
        let mut ranges = Vec::new();
        for write in writes {
            ranges.extend(write.ranges());
            if let Write::RevokeLease(id) = write {
                touched.leases.insert(*id);
            }
        }
        ranges.sort_unstable();
        let mut furthest = None;
        for (key, end) in ranges {
            let range = KeyRange::new(key, end);
            // This orders the ends: an open one is last, and an included key follows an excluded one.
            let end = Some(match range.bounds().1 {
                Bound::Excluded(end) => (false, end, false),
                Bound::Included(end) => (false, end, true),
                Bound::Unbounded => (true, key, true),
            });
            if end > furthest {
                furthest = end;
                touched.ranges.insert(key, range);
            }
        }
        touched
    }

    pub fn includes(&self, kv: &KeyValue) -> bool {
        let before = self
            .ranges
            .range::<[u8], _>((Bound::Unbounded, Bound::Included(&kv.key[..])))
            .next_back();
        self.leases.contains(&kv.lease) || before.is_some_and(|(_, range)| covers(*range, &kv.key))
    }
}

/// Also copies the keys, which would otherwise keep the whole entry in memory.
fn digest_request(request: &mut Request) {
    let detach = |key: &mut Bytes| *key = Bytes::copy_from_slice(key);
    match request {
        Request::RequestRange(range) => {
            detach(&mut range.key);
            detach(&mut range.range_end);
        }
        Request::RequestPut(put) => {
            detach(&mut put.key);
            put.value = digest(&put.value);
        }
        Request::RequestDeleteRange(delete) => {
            detach(&mut delete.key);
            detach(&mut delete.range_end);
        }
        Request::RequestTxn(txn) => {
            for compare in &mut txn.compare {
                detach(&mut compare.key);
                detach(&mut compare.range_end);
                if let Some(TargetUnion::Value(value)) = &mut compare.target_union {
                    *value = digest(value);
                }
            }
            for op in txn.success.iter_mut().chain(&mut txn.failure) {
                op.request.iter_mut().for_each(digest_request);
            }
        }
    }
}
