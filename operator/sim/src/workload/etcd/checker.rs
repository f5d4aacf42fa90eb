//! The history checker: compares responses with a model of etcd that applies the committed entries.
//!
//! # Why revisions and real time suffice for linearizability
//!
//! Every response carries a revision: the one a write created, or the one a read (or a transaction
//! that wrote nothing) observed. Sort all completed operations by revision, with a write before the
//! reads of its revision. That order is a linearization if
//!
//! 1. each response matches the model at its revision, and
//! 2. no operation precedes one that completed before it was invoked.
//!
//! The responses fix the order, so (2) needs no search. An operation's revision must be at least
//! the highest revision returned before it was invoked (strictly higher for a write). That number
//! is the `floor`.
//!
//! Rejecting every other order is correct, because etcd clients may rely on the revisions in
//! responses. A write with an unknown outcome is held to the same rule when it appears in the log.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use standby_core::{Entry, Index};
use standby_etcd::pb::etcdserverpb::{RangeResponse, ResponseHeader};
use standby_etcd::state::Outcome;

use super::model::Model;
use crate::time::{SECOND, Time};

/// The result of checking a response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Check {
    Valid,
    /// Older than a response that was returned before the request was sent.
    Stale(String),
    /// Incorrect in any order of operations.
    Incorrect(String),
}

/// The model, and what clients have observed of it.
#[derive(Debug, Default)]
pub struct Checker {
    /// The revision after each entry.
    revisions: Vec<i64>,
    pub model: Model,
    /// The highest revision returned to any client.
    pub floor: i64,
    /// The floor at the invocation of each operation that is not in the log yet.
    floors: BTreeMap<u64, i64>,
    /// The client writes that are in the log.
    applied_ops: BTreeSet<u64>,
    /// The client writes that were refused, and so must have no effect.
    refused_ops: BTreeSet<u64>,
}

fn revision_of(header: Option<&ResponseHeader>) -> i64 {
    header.map_or(0, |header| header.revision)
}

/// The revision in a write's outcome, and whether the write created it.
fn revision_in(outcome: &Outcome) -> Option<(i64, bool)> {
    match outcome {
        Outcome::Put(Ok(put)) => Some((revision_of(put.header.as_ref()), true)),
        Outcome::DeleteRange(Ok(delete)) => {
            Some((revision_of(delete.header.as_ref()), delete.deleted > 0))
        }
        Outcome::Txn(Ok(txn)) => Some((revision_of(txn.header.as_ref()), txn.succeeded)),
        _ => None,
    }
}

impl Checker {
    /// Records the invocation of an operation.
    pub fn invoked(&mut self, op: u64, floor: i64) {
        self.floors.insert(op, floor);
        if self.floors.len() > 4_096 {
            self.floors.pop_first();
        }
    }

    /// Records that a write was refused. Fails if it has taken effect.
    pub fn refused(&mut self, op: u64) -> Result<(), String> {
        self.refused_ops.insert(op);
        if self.applied_ops.contains(&op) {
            return Err(format!("write {op} is refused after it was applied"));
        }
        Ok(())
    }

    /// The revision after an entry.
    pub fn revision_at(&self, index: Index) -> Option<i64> {
        let at = usize::try_from(index.0.checked_sub(1)?).ok()?;
        self.revisions.get(at).copied()
    }

    /// Applies the next committed entry, for which a node returned `outcome`. Returns a description
    /// of any mismatch.
    pub fn committed(&mut self, entry: &Entry, outcome: &Outcome, now: Time) -> Result<(), String> {
        let change = self.model.apply(entry, now)?;
        self.revisions.push(self.model.revision);
        if let Some((revision, created_revision)) = revision_in(outcome) {
            let matches =
                revision == self.model.revision && created_revision == change.created_revision;
            if !matches {
                return Err(format!(
                    "at {} the model has revision {} ({change:?}), but the node returned \
                     {outcome:?}",
                    entry.position, self.model.revision
                ));
            }
        }
        if let Some(op) = change.op
            && !self.applied_ops.insert(op)
        {
            return Err(format!("write {op} is applied again at {}", entry.position));
        }
        if let Some(op) = change.op.filter(|op| self.refused_ops.contains(op)) {
            return Err(format!("write {op} is applied after it was refused"));
        }
        if let Some(op) = change.op
            && let Some(floor) = self.floors.remove(&op)
            && self.model.revision <= floor
        {
            return Err(format!(
                "write {op} got revision {}, but {floor} was returned before it was invoked",
                self.model.revision
            ));
        }
        Ok(())
    }

    /// Checks the response to a write.
    pub fn written(&mut self, op: u64, floor: i64, outcome: &Outcome) -> Check {
        let Some((revision, created_revision)) = revision_in(outcome) else {
            return Check::Valid;
        };
        let behind = if created_revision {
            revision <= floor
        } else {
            revision < floor
        };
        self.floor = self.floor.max(revision);
        if behind {
            return Check::Stale(format!(
                "write {op} returned revision {revision}, but {floor} was returned before it was \
                 invoked"
            ));
        }
        Check::Valid
    }

    /// Checks the response to a read.
    pub fn read(
        &mut self,
        key: &Bytes,
        end: &Bytes,
        floor: i64,
        serializable: bool,
        response: &RangeResponse,
    ) -> Check {
        let revision = revision_of(response.header.as_ref());
        let mismatch = self.model.mismatch(key, end, revision, response);
        if let Some(mismatch) = mismatch {
            return Check::Incorrect(mismatch);
        }
        if !serializable {
            self.floor = self.floor.max(revision);
        }
        if revision < floor {
            return Check::Stale(format!(
                "read returned revision {revision}, but {floor} was returned before it was \
                 invoked"
            ));
        }
        Check::Valid
    }

    /// Records that a lease was granted or renewed for `ttl` seconds, counted from the request and
    /// reduced by the possible clock drift.
    pub fn renewed(&mut self, id: i64, requested_at: Time, ttl: i64) {
        let span = Time::try_from(ttl).unwrap_or(0) * SECOND;
        let span = span - span / 1_000_000 * self.model.drift_ppm - span / 1_000;
        self.model.lease_holds(id, requested_at + span);
    }
}
