//! Replays a stretch of the log against the surviving records, to derive the lost ones among them.
//!
//! The real state machine cannot do this, because the users, leases and alarms of that time are gone.
//! So this replay does not know which writes were refused. It starts from a known state and a known
//! write, takes only steps that have no alternative, and otherwise gives no result.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ops::{Bound, Range};

use bytes::Bytes;

use super::alignment::{Alignment, Window};
use super::writes::{Write, covers, requests, works_on_digests};
use crate::error::EtcdError;
use crate::pb::etcdserverpb::request_op::Request;
use crate::pb::mvccpb::KeyValue;
use crate::state::index::{KeyRange, Located, Rev};
use crate::state::records::is_tombstone;
use crate::state::txn::{self, CompareSource};

pub(super) type Records = BTreeMap<Rev, KeyValue>;

/// What is known about a stretch of uncompacted revisions.
pub(super) struct Stretch {
    pub revisions: Range<i64>,
    /// The newest record before the stretch of each key that its writes touch.
    pub before: BTreeMap<Bytes, (Rev, KeyValue)>,
    pub survivors: Records,
}

impl Stretch {
    /// Returns the records of the stretch that have not survived, if they are certain.
    pub fn replay(&self, window: &Window, alignment: &Alignment) -> Option<Records> {
        let mut replay = Replay {
            stretch: self,
            changed: BTreeMap::new(),
            revision: self.revisions.start,
            compared: RefCell::default(),
        };
        let mut lost = Records::new();
        let start = alignment.writer_of(replay.revision)?;
        for (at, write) in window.writes.iter().enumerate().skip(start) {
            let main = replay.revision;
            let candidates = alignment.candidates(main);
            let mut changes = Vec::new();
            replay.run(write, &mut changes)?;
            if changes.is_empty() {
                continue;
            }
            let changes: Records = (0..).map(|sub| Rev { main, sub }).zip(changes).collect();
            let revs = Rev { main, sub: 0 }..=Rev::end_of(main);
            let mut survivors = self.survivors.range(revs);
            let fits =
                candidates.contains(&at) && survivors.all(|(rev, kv)| changes.get(rev) == Some(kv));
            let may_be_refused = window.is_restricted || write.may_be_refused();
            // Everything so far is certain, so a write that does not fit can only have been refused.
            if may_be_refused && !fits {
                continue;
            }
            if !fits || (may_be_refused && at < *candidates.end()) {
                return None;
            }
            for (rev, kv) in changes {
                if !self.survivors.contains_key(&rev) {
                    lost.insert(rev, kv.clone());
                }
                replay.changed.insert(kv.key.clone(), (rev, kv));
            }
            replay.revision += 1;
            if replay.revision == self.revisions.end {
                return Some(lost);
            }
        }
        None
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

    /// Adds the records that `write` produces. Returns `None` if they are unknown.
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
        match request {
            Request::RequestRange(_) => {}
            // This replay does not see a transaction's own changes.
            Request::RequestPut(put) if changes.iter().any(|kv| kv.key == put.key) => return None,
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
            Request::RequestDeleteRange(delete) => {
                let range = KeyRange::new(&delete.key, &delete.range_end);
                if changes
                    .iter()
                    .any(|kv| !is_tombstone(kv) && covers(range, &kv.key))
                {
                    return None;
                }
                let earlier = changes.len();
                for (_, kv) in self.existing(range) {
                    if changes[..earlier].iter().all(|change| change.key != kv.key) {
                        changes.push(tombstone(&kv.key));
                    }
                }
            }
            Request::RequestTxn(txn) => {
                if !txn.compare.iter().all(works_on_digests) {
                    return None;
                }
                let succeeds = txn::succeeds(self, txn).ok()?;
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
