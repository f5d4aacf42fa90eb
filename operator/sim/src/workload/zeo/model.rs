//! The oracle: an independent model of the database, built from what clients asked to write, in the
//! order in which the log committed it.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use standby_core::{Entry, Index};
use standby_zeo_protocol::{Oid, Tid};

use super::application::Write;
use super::messages::Loaded;
use super::object::{Class, Object};
use crate::invariants::Invariant;

/// A violated invariant, and what went wrong.
pub type Violation = (Invariant, String);

/// What a log entry is meant to do.
#[derive(Clone, Debug)]
pub enum Intent {
    Commit(Tid, Vec<Write>),
    Pack(Tid),
    Garbage(Vec<Oid>),
}

/// Every revision ever committed. Pack only marks them.
#[derive(Default)]
pub struct Model {
    /// The intents of submitted payloads.
    submitted: BTreeMap<Bytes, Intent>,
    committed: Vec<(Index, Intent)>,
    objects: BTreeMap<Oid, BTreeMap<Tid, Object>>,
    transactions: BTreeSet<Tid>,
    /// The last tid after each entry that changed it.
    tids: BTreeMap<Index, Tid>,
    /// The objects that were collected.
    garbage: BTreeSet<Oid>,
    /// Revisions that were superseded at this tid may be gone.
    pub packed: Tid,
}

impl Model {
    pub fn submitted(&mut self, payload: Bytes, intent: Intent) {
        self.submitted.insert(payload, intent);
    }

    /// Applies a newly committed entry, and returns its intent if it has one.
    pub fn apply(&mut self, entry: &Entry) -> Result<Option<&Intent>, Violation> {
        let Some(intent) = self.submitted.remove(&entry.payload) else {
            return Ok(None);
        };
        self.perform(entry.position.index, intent)?;
        Ok(self.committed.last().map(|(_, intent)| intent))
    }

    fn perform(&mut self, index: Index, intent: Intent) -> Result<(), Violation> {
        match &intent {
            Intent::Commit(tid, writes) => {
                self.commit(*tid, writes)?;
                self.tids.insert(index, *tid);
            }
            Intent::Pack(tid) => self.packed = self.packed.max(*tid),
            Intent::Garbage(oids) => self.collect(oids)?,
        }
        self.committed.push((index, intent));
        Ok(())
    }

    fn commit(&mut self, tid: Tid, writes: &[Write]) -> Result<(), Violation> {
        let last = self.last();
        if tid <= last {
            let text = format!("transaction {tid} was committed after {last}");
            return Err((Invariant::SingleHistory, text));
        }
        self.transactions.insert(tid);
        let mut balance = 0;
        for Write { oid, object, .. } in writes {
            let revisions = self.objects.entry(*oid).or_default();
            let old = revisions.last_key_value().map(|(_, old)| old);
            let object = match (object.class, old) {
                (Class::Length, Some(old)) => old.plus(1),
                (Class::Counter, Some(old)) if object.value != old.value + 1 => {
                    let text = format!(
                        "{tid} moves a counter from {} to {}",
                        old.value, object.value
                    );
                    return Err((Invariant::SumsHold, text));
                }
                (Class::Account, Some(old)) => {
                    balance += object.value - old.value;
                    object.clone()
                }
                _ => object.clone(),
            };
            revisions.insert(tid, object);
        }
        if balance != 0 {
            let text = format!("{tid} changes the sum of the accounts by {balance}");
            return Err((Invariant::SumsHold, text));
        }
        Ok(())
    }

    /// Only objects that no transaction since the pack tid could reach may be collected.
    fn collect(&mut self, oids: &[Oid]) -> Result<(), Violation> {
        let mut reachable = BTreeSet::new();
        let mut next = vec![Oid::ROOT];
        while let Some(oid) = next.pop() {
            if reachable.insert(oid) {
                let kept = self.kept_revisions(oid, Tid::MAX);
                next.extend(kept.flat_map(|(_, object)| &object.references));
            }
        }
        if let Some(oid) = oids.iter().find(|oid| reachable.contains(oid)) {
            let text = format!(
                "the pack at {} collects the reachable object {oid}",
                self.packed
            );
            return Err((Invariant::ReferencesResolve, text));
        }
        let packed = self.packed;
        let gone = |oid: &&Oid| {
            let newest = self.objects.get(oid).and_then(BTreeMap::last_key_value);
            newest.is_some_and(|(tid, _)| *tid <= packed)
        };
        self.garbage.extend(oids.iter().filter(gone));
        Ok(())
    }

    /// Forgets the entries after `index`, and returns the number of lost transactions.
    pub fn forget_after(&mut self, index: Index) -> usize {
        let old = std::mem::take(self);
        for (at, intent) in old.committed.into_iter().filter(|(at, _)| *at <= index) {
            self.perform(at, intent).expect("it was valid before");
        }
        old.transactions.len() - self.transactions.len()
    }

    pub fn last(&self) -> Tid {
        self.transactions.last().copied().unwrap_or(Tid::ZERO)
    }

    /// The last tid after the entry at `index`.
    pub fn last_at(&self, index: Index) -> Tid {
        let last = self.tids.range(..=index).next_back();
        last.map_or(Tid::ZERO, |(_, tid)| *tid)
    }

    pub fn has_transaction(&self, tid: Tid) -> bool {
        self.transactions.contains(&tid)
    }

    /// The tid that precedes `last` by `count` transactions, or the first one.
    pub fn earlier(&self, last: Tid, count: usize) -> Option<Tid> {
        let tids = self.transactions.range(..=last).rev();
        tids.take(count + 1).last().copied()
    }

    /// The revision that was current at `at`.
    pub fn revision(&self, oid: Oid, at: Tid) -> Option<(Tid, &Object)> {
        let (tid, object) = self.objects.get(&oid)?.range(..=at).next_back()?;
        Some((*tid, object))
    }

    /// The revisions up to `last` that no pack may have removed from a reachable object.
    pub fn kept_revisions(&self, oid: Oid, last: Tid) -> impl Iterator<Item = (&Tid, &Object)> {
        let first = self.revision(oid, self.packed.min(last));
        let first = first.map_or(Tid::ZERO, |(tid, _)| tid);
        let revisions = self.objects.get(&oid).into_iter();
        revisions.flat_map(move |revisions| revisions.range(first..=last))
    }

    /// The objects that were not collected.
    pub fn live_objects(&self) -> Vec<Oid> {
        let oids = self.objects.keys().copied();
        oids.filter(|oid| !self.garbage.contains(oid)).collect()
    }

    /// Checks that a revision really is current from its start until its end, or until `last` if it
    /// has none.
    pub fn check_range(&self, oid: Oid, loaded: &Loaded, last: Tid) -> Result<(), String> {
        let through = loaded.end.map_or(last, Tid::previous);
        let expected = self.revision(oid, through);
        if expected == Some((loaded.start, &loaded.object)) {
            return Ok(());
        }
        Err(format!(
            "object {oid} is {loaded:?}, but at {through} it was {expected:?}"
        ))
    }
}
