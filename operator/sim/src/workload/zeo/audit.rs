//! Compares what a node's store returns with the model.

use std::collections::BTreeSet;

use bytes::Bytes;
use standby_zeo_protocol::{Oid, Tid};
use standby_zeo_store::{Load, Reader, StoreError};

use super::Zeo;
use super::messages::Loaded;
use super::object::{CONTENT_BYTES_MAX, Object};
use crate::invariants::Invariant;
use crate::world::{ProcRef, World};

impl World<Zeo> {
    fn reader(&self, proc: ProcRef) -> &Reader {
        &self
            .proc(proc)
            .expect("the process is running")
            .server
            .reader
    }

    fn node_violated(&self, proc: ProcRef, invariant: Invariant, problem: &str) -> ! {
        let node = &self.proc(proc).expect("the process is running").node;
        let info = self.reader(proc).info();
        self.violated(invariant, format!("{node}: {problem} ({info:?})"))
    }

    /// Loads the revision of an object that was current at `at`, and reachable then.
    pub(super) fn checked_load(&self, proc: ProcRef, oid: Oid, at: Tid) -> Option<Loaded> {
        let reader = self.reader(proc);
        let model = &self.workload.model;
        let info = reader.info();
        let cached = reader.try_load_before(oid, at.next(), info.last);
        let load = cached.map_or_else(|| reader.load_before(oid, at.next(), info.last), Ok);
        let load = self.succeed(proc, load);
        let expected = model.revision(oid, at);
        let Load::Found { data, start, end } = load else {
            let skipped = self.workload.store.fast_recovery && info.holes > 0 && at < info.last;
            let in_hole = skipped && matches!(load, Load::NoRevision);
            if expected.is_some() && at >= info.packed && !in_hole {
                let problem = format!("object {oid} is missing at {at}: {load:?}");
                self.node_violated(proc, Invariant::ReferencesResolve, &problem);
            }
            return None;
        };
        let Some(object) = Object::decode(&data) else {
            let problem = format!("no client wrote the record of {oid} at {start}");
            self.node_violated(proc, Invariant::ResponsesMatchModel, &problem);
        };
        let loaded = Loaded { object, start, end };
        let covers = start <= at && end.is_none_or(|end| at < end);
        let checked = model.check_range(oid, &loaded, info.last).and_then(|()| {
            let problem = || format!("a load of {oid} at {at} returned {loaded:?}");
            covers.then_some(()).ok_or_else(problem)
        });
        if let Err(problem) = checked {
            self.node_violated(proc, Invariant::ResponsesMatchModel, &problem);
        }
        Some(loaded)
    }

    /// Reads a revision's blob, which must exist as long as the revision does.
    pub(super) fn checked_blob(&self, proc: ProcRef, oid: Oid, tid: Tid) -> Option<Bytes> {
        let reader = self.reader(proc);
        let content = self.succeed(proc, read_blob(reader, oid, tid));
        let exists = self.succeed(proc, reader.record(oid, tid)).is_some();
        let expected = self.workload.model.revision(oid, tid);
        if (exists || content.is_some())
            && content != expected.and_then(|(_, object)| object.blob())
        {
            let size = content.map(|content| content.len());
            let problem = format!("the blob of {oid} at {tid} is wrong: {size:?} bytes");
            self.node_violated(proc, Invariant::ReferencesResolve, &problem);
        }
        content
    }

    /// Checks that a node has every commit up to its applied position.
    pub(super) fn check_last_tid(&self, proc: ProcRef) {
        let applied = self.proc(proc).expect("the process is running").applied();
        let expected = self.workload.model.last_at(applied.index);
        if self.reader(proc).last_tid() != expected {
            let problem = format!("the last tid after {applied} must be {expected}");
            self.node_violated(proc, Invariant::CommitsAreKept, &problem);
        }
    }

    /// Walks all references from the root, and checks every object with its history and blobs.
    pub(super) fn audit(&self, proc: ProcRef) {
        self.check_last_tid(proc);
        let last = self.reader(proc).last_tid();
        let mut seen = BTreeSet::new();
        let mut next = vec![Oid::ROOT];
        while let Some(oid) = next.pop() {
            if seen.insert(oid)
                && let Some(loaded) = self.checked_load(proc, oid, last)
            {
                next.extend(loaded.object.references);
                self.check_history(proc, oid, last);
            }
        }
    }

    fn check_history(&self, proc: ProcRef, oid: Oid, last: Tid) {
        for (tid, _) in self.workload.model.kept_revisions(oid, last) {
            let exists = self
                .succeed(proc, self.reader(proc).record(oid, *tid))
                .is_some();
            if !exists && !self.workload.store.fast_recovery {
                let problem = format!("the revision {tid} of {oid} is missing");
                self.node_violated(proc, Invariant::CommitsAreKept, &problem);
            }
            self.checked_load(proc, oid, *tid);
            self.checked_blob(proc, oid, *tid);
        }
    }

    /// At the end of a run, all nodes have the model's objects and no garbage.
    pub(super) fn check_agreement(&self) {
        let live = self.workload.model.live_objects();
        let mut summaries = BTreeSet::new();
        for (proc, process) in self.running() {
            while self.succeed(proc, process.server.maintenance.compact_step()) {}
            self.audit(proc);
            let reader = &process.server.reader;
            let stored = self.succeed(proc, stored_objects(reader));
            if stored != live {
                let problem = format!("it has the objects {stored:?} instead of {live:?}");
                self.node_violated(proc, Invariant::Convergence, &problem);
            }
            let info = reader.info();
            summaries.insert((info.last, info.packed, info.next_oid));
        }
        if summaries.len() > 1 {
            let text = format!("nodes differ in last tid, pack tid or next oid: {summaries:?}");
            self.violated(Invariant::Convergence, text);
        }
    }
}

fn read_blob(reader: &Reader, oid: Oid, tid: Tid) -> Result<Option<Bytes>, StoreError> {
    let Some(mut blob) = reader.open_blob(oid, tid)? else {
        return Ok(None);
    };
    let mut content = Vec::new();
    while let Some(chunk) = blob.next_chunk(CONTENT_BYTES_MAX / 3)? {
        content.extend_from_slice(&chunk);
    }
    Ok(Some(content.into()))
}

fn stored_objects(reader: &Reader) -> Result<Vec<Oid>, StoreError> {
    let mut oids = Vec::new();
    let mut from = Oid::ROOT;
    while let Some((oid, _)) = reader.next_object(from, Tid::MAX)? {
        oids.push(oid);
        from = oid.next();
    }
    Ok(oids)
}
