//! Replays a stretch of the log against the surviving records, to derive the lost ones among them.
//!
//! The real state machine cannot do this, because the users, leases and alarms of that time are
//! gone. So this replay does not know which entries were refused. It counts as right only if it
//! reproduces every surviving record and ends at the known revision.
//!
//! To save memory, each value is replaced by its [`digest`] throughout.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ops::{Bound, Range};

use bytes::Bytes;
use xxhash_rust::xxh3::xxh3_128;

use crate::command::Command;
use crate::error::EtcdError;
use crate::pb::etcdserverpb::compare::{CompareResult, TargetUnion};
use crate::pb::etcdserverpb::request_op::Request;
use crate::pb::etcdserverpb::{PutRequest, RequestOp};
use crate::pb::mvccpb::KeyValue;
use crate::state::index::{KeyRange, Located, Rev};
use crate::state::records::is_tombstone;
use crate::state::txn::{self, CompareSource};

pub(super) type Records = BTreeMap<Rev, KeyValue>;

pub(super) fn digest(value: &[u8]) -> Bytes {
    Bytes::copy_from_slice(&xxh3_128(value).to_be_bytes())
}

/// A command that may change keys.
pub(super) enum Write {
    Request(Request),
    RevokeLease(i64),
}

impl Write {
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

    /// Replaces the values by digests. Returns `None` if a compare needs the values themselves.
    pub fn digested(mut self) -> Option<Self> {
        if let Self::Request(request) = &mut self {
            digest_request(request)?;
        }
        Some(self)
    }
}

fn requests(ops: &[RequestOp]) -> impl Iterator<Item = &Request> {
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

/// Also copies the keys, which would otherwise keep the whole entry in memory.
fn digest_request(request: &mut Request) -> Option<()> {
    let detach = |key: &mut Bytes| *key = Bytes::copy_from_slice(key);
    match request {
        Request::RequestRange(range) => drop(std::mem::take(range)),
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
                let is_equality = matches!(
                    compare.result(),
                    CompareResult::Equal | CompareResult::NotEqual
                );
                if let Some(TargetUnion::Value(value)) = &mut compare.target_union {
                    *value = is_equality.then(|| digest(value))?;
                }
            }
            for op in txn.success.iter_mut().chain(&mut txn.failure) {
                op.request.iter_mut().try_for_each(digest_request)?;
            }
        }
    }
    Some(())
}

/// What is known about a stretch of revisions.
pub(super) struct Stretch {
    pub revisions: Range<i64>,
    /// The newest surviving record of each key before the stretch.
    pub before: BTreeMap<Bytes, (Rev, KeyValue)>,
    pub survivors: Records,
    /// Whether a compaction may have removed records before and in the stretch. Compares then cannot
    /// be evaluated, and versions cannot be derived.
    pub is_compacted: bool,
}

impl Stretch {
    /// Returns the records of the stretch that have not survived, if `writes` are what produced it.
    pub fn replay(&self, writes: &[Write]) -> Option<Records> {
        let mut replay = Replay {
            stretch: self,
            changed: BTreeMap::new(),
            revision: self.revisions.start,
            compared: RefCell::default(),
        };
        let mut records = Records::new();
        for write in writes {
            let mut changes = Vec::new();
            let is_valid = replay.run(write, &mut changes).is_some();
            let main = replay.revision;
            let changes: Vec<_> = (0..).map(|sub| Rev { main, sub }).zip(changes).collect();
            // An entry that a survivor contradicts was refused.
            if !is_valid
                || changes.is_empty()
                || changes.iter().any(|change| self.contradicts(change))
            {
                continue;
            }
            for (rev, kv) in changes {
                replay.changed.insert(kv.key.clone(), (rev, kv.clone()));
                records.insert(rev, kv);
            }
            replay.revision += 1;
        }
        let is_reproduced = self
            .survivors
            .keys()
            .all(|rev| records.remove(rev).is_some());
        (is_reproduced && replay.revision == self.revisions.end).then_some(records)
    }

    fn contradicts(&self, (rev, kv): &(Rev, KeyValue)) -> bool {
        self.survivors.get(rev).is_some_and(|survivor| {
            if self.is_compacted {
                (&survivor.key, &survivor.value) != (&kv.key, &kv.value)
            } else {
                survivor != kv
            }
        })
    }
}

struct Replay<'a> {
    stretch: &'a Stretch,
    changed: BTreeMap<Bytes, (Rev, KeyValue)>,
    /// The revision that the next write gets.
    revision: i64,
    /// The records that the last compare has found.
    compared: RefCell<Records>,
}

impl Replay<'_> {
    /// The range's existing keys, in order.
    fn existing(&self, range: KeyRange<'_>) -> Vec<&(Rev, KeyValue)> {
        let bounds: (Bound<&[u8]>, Bound<&[u8]>) = range.bounds();
        let mut newest = BTreeMap::new();
        for layer in [&self.stretch.before, &self.changed] {
            newest.extend(layer.range::<[u8], _>(bounds));
        }
        newest
            .into_values()
            .filter(|(_, kv)| !is_tombstone(kv))
            .collect()
    }

    /// Adds the records that `write` produces. Returns `None` if they are unknown, or it is invalid.
    fn run(&self, write: &Write, changes: &mut Vec<KeyValue>) -> Option<()> {
        match write {
            Write::Request(request) => self.run_request(request, changes),
            Write::RevokeLease(id) => {
                let all = self.existing(KeyRange::new(&[], &[0]));
                let attached = all
                    .into_iter()
                    .filter(|(_, kv)| *id != 0 && kv.lease == *id);
                changes.extend(attached.map(|(_, kv)| tombstone(&kv.key)));
                Some(())
            }
        }
    }

    fn run_request(&self, request: &Request, changes: &mut Vec<KeyValue>) -> Option<()> {
        let is_compacted = self.stretch.is_compacted;
        match request {
            Request::RequestRange(_) => {}
            Request::RequestPut(put) => {
                let old = self.existing(KeyRange::new(&put.key, &[])).pop();
                let old = old.map(|(_, kv)| kv);
                changes.push(KeyValue {
                    key: put.key.clone(),
                    create_revision: old.map_or(self.revision, |old| old.create_revision),
                    mod_revision: self.revision,
                    version: old.map_or(1, |old| old.version + 1),
                    value: if put.ignore_value {
                        &old?.value
                    } else {
                        &put.value
                    }
                    .clone(),
                    lease: if put.ignore_lease {
                        old?.lease
                    } else {
                        put.lease
                    },
                });
            }
            Request::RequestDeleteRange(delete) if is_compacted => {
                // The compaction has removed the deleted keys, so only the revision matters.
                changes.push(tombstone(&delete.key));
            }
            Request::RequestDeleteRange(delete) => {
                let earlier = changes.len();
                for (_, kv) in self.existing(KeyRange::new(&delete.key, &delete.range_end)) {
                    if changes[..earlier].iter().all(|change| change.key != kv.key) {
                        changes.push(tombstone(&kv.key));
                    }
                }
            }
            Request::RequestTxn(txn) => {
                let writes = |ops| requests(ops).any(|request| !changes_of(request).is_empty());
                // Assuming a write where there was none makes the replay end too late.
                let succeeds = match (is_compacted, writes(&txn.success), writes(&txn.failure)) {
                    (false, ..) => txn::succeeds(self, txn).ok()?,
                    (true, true, true) => return None,
                    (true, on_success, _) => on_success,
                };
                for request in requests(txn::branch(txn, succeeds)) {
                    self.run_request(request, changes)?;
                }
            }
        }
        Some(())
    }
}

fn tombstone(key: &Bytes) -> KeyValue {
    KeyValue {
        key: key.clone(),
        ..KeyValue::default()
    }
}

impl CompareSource for Replay<'_> {
    fn find(&self, range: KeyRange<'_>) -> Result<Vec<Located>, EtcdError> {
        let found = self.existing(range);
        self.compared
            .replace(found.iter().copied().cloned().collect());
        let located = found.into_iter().map(|(rev, kv)| Located {
            modified: *rev,
            created: kv.create_revision,
            version: kv.version,
        });
        Ok(located.collect())
    }

    fn record(&self, located: Located) -> Result<KeyValue, EtcdError> {
        Ok(self.compared.borrow()[&located.modified].clone())
    }
}
