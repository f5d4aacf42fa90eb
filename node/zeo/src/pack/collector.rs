//! Incremental mark and sweep over the object store.

use roaring::RoaringTreemap;
use standby_zeo_protocol::{Oid, RecordError, Tid, record};
use standby_zeo_store::limits::GARBAGE_OIDS_MAX;
use standby_zeo_store::{Command, Reader, Record, Records, StoreError};

/// Why the search for garbage failed.
#[derive(Debug, thiserror::Error)]
pub enum PackError {
    /// The store cannot be read.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// A record's references cannot be found, so any object might be reachable.
    #[error(
        "cannot read the references of object {oid} in transaction {tid}: {problem}. If records \
         are encrypted, pack without garbage collection (pack.garbageCollection: false, or \
         --zeo-pack-gc false)"
    )]
    Unreadable {
        /// The object.
        oid: Oid,
        /// Its revision.
        tid: Tid,
        /// What is wrong with the record.
        problem: String,
    },
    /// A record's references cannot be found within the memory limit.
    #[error(
        "cannot read the references of {object} in transaction {tid}: {problem}. Split the \
         object, or raise the memory limit"
    )]
    TooManyValues {
        /// The object and its class.
        object: String,
        /// Its revision.
        tid: Tid,
        /// What is wrong with the record.
        problem: RecordError,
    },
    /// An object is missing, so whatever only it refers to would pass for garbage.
    #[error(
        "object {referrer} in transaction {tid} refers to object {oid}, which is missing. Restore \
         it, or remove all that only it referred to with `pack --allow-dangling-references`, \
         after a --dry-run"
    )]
    Dangling {
        /// The missing object.
        oid: Oid,
        /// An object that refers to it.
        referrer: Oid,
        /// The revision of the referrer.
        tid: Tid,
    },
}

/// Finds the objects that a pack removes entirely.
///
/// The roots are the root object at the pack time and every revision after it, including those
/// committed during the search. Marking follows the revisions that were current at the pack time.
///
/// A dangling reference is an error only in what the root reaches, either at the pack time or now.
/// Marking begins with what the root reached at the pack time. After that, it cannot tell reachable
/// content from deleted content. So a dangling reference that it meets then starts a second walk from
/// the root, over the newest revisions, which finds out whether the reference is reachable now.
pub struct Collector {
    reader: Reader,
    tid: Tid,
    /// Without it there is no garbage, and nothing is read.
    collect: bool,
    allow_dangling: bool,
    /// The memory for finding the references of one record.
    scan_bytes_max: usize,
    /// The missing objects that were passed over.
    missing: RoaringTreemap,
    marked: RoaringTreemap,
    /// Marked objects whose references have not been followed.
    unvisited: RoaringTreemap,
    /// Whether marking has covered all that the root reached at the pack time.
    left_root: bool,
    /// The objects that the second walk has reached.
    live: RoaringTreemap,
    /// The objects that the second walk has reached, but has yet to read.
    unchecked: RoaringTreemap,
    /// The last transaction taken as roots, and its remaining records.
    scanned: Tid,
    scanning: Option<Records>,
    /// The next oid to sweep; `None` after the last.
    sweep: Option<Oid>,
    garbage: RoaringTreemap,
}

impl Collector {
    /// Prepares a pack to `tid`. Unreachable objects are removed only if `collect` is set.
    pub fn new(reader: Reader, tid: Tid, collect: bool) -> Result<Self, PackError> {
        // Without a root, reachability means nothing and everything would be removed.
        let collect = collect && exists(&reader, Oid::ROOT, tid)?;
        // The references of skipped revisions are unknown here, but other nodes keep those revisions.
        let incomplete = collect && reader.has_holes_after(tid);
        if incomplete {
            tracing::warn!(%tid, "packing without garbage collection: a fast recovery skipped revisions after the pack time");
        }
        let collect = collect && !incomplete;
        let mut collector = Self {
            reader,
            tid,
            collect,
            allow_dangling: false,
            scan_bytes_max: usize::MAX,
            missing: RoaringTreemap::new(),
            marked: RoaringTreemap::new(),
            unvisited: RoaringTreemap::new(),
            left_root: false,
            live: RoaringTreemap::new(),
            unchecked: RoaringTreemap::new(),
            scanned: tid,
            scanning: None,
            sweep: collect.then_some(Oid::ROOT),
            garbage: RoaringTreemap::new(),
        };
        if collect {
            collector.mark(Oid::ROOT);
        }
        Ok(collector)
    }

    /// Sets whether a reference to a missing object is passed over, instead of failing the pack.
    #[must_use]
    pub fn allow_dangling(mut self, allow: bool) -> Self {
        self.allow_dangling = allow;
        self
    }

    /// Fails on a record whose references take more than `bytes` of memory to find.
    #[must_use]
    pub fn scan_within(mut self, bytes: u64) -> Self {
        self.scan_bytes_max = usize::try_from(bytes).unwrap_or(usize::MAX);
        self
    }

    /// Reads up to `steps` records. Returns true once every published commit is accounted for.
    pub fn advance(&mut self, steps: usize) -> Result<bool, PackError> {
        for _ in 0..steps {
            if !(self.visit()? || self.scan()? || self.sweep()? || self.check()?) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// The next batch of garbage. It is valid only under the commit lock, with no commit queued and
    /// after [`Collector::advance`] has returned true: any commit may make garbage reachable.
    pub fn take_garbage(&mut self) -> Option<Command> {
        let oids: Vec<Oid> = self
            .garbage
            .iter()
            .take(GARBAGE_OIDS_MAX)
            .map(Oid)
            .collect();
        self.garbage.remove_range(..=oids.last()?.0);
        Some(Command::Garbage { oids })
    }

    /// The number of garbage objects that have been found and not taken.
    pub fn garbage(&self) -> u64 {
        self.garbage.len()
    }

    pub(super) fn is_garbage(&self, oid: Oid) -> bool {
        self.garbage.contains(oid.0)
    }

    /// The number of missing objects that were passed over.
    pub(super) fn missing(&self) -> u64 {
        self.missing.len()
    }

    fn mark(&mut self, oid: Oid) {
        if self.marked.insert(oid.0) {
            self.unvisited.insert(oid.0);
            self.garbage.remove(oid.0);
        }
    }

    /// Adds an object to the second walk.
    fn reach(&mut self, oid: Oid) {
        if self.live.insert(oid.0) {
            self.unchecked.insert(oid.0);
        }
    }

    fn mark_record(&mut self, found: Option<Record>) -> Result<(), PackError> {
        let Some(record) = found else { return Ok(()) };
        self.mark(record.oid);
        for_each_reference(&record, self.scan_bytes_max, |oid| {
            self.follow(oid, &record)
        })
    }

    /// Marks `oid`, to which `referrer` refers.
    fn follow(&mut self, oid: Oid, referrer: &Record) -> Result<(), PackError> {
        if self.marked.contains(oid.0) || exists(&self.reader, oid, self.tid)? {
            self.mark(oid);
            return Ok(());
        }
        if !self.left_root {
            return self.dangling(oid, referrer);
        }
        let newest = self.reader.revision(referrer.oid, Tid::MAX)?;
        if newest.is_none_or(|newest| newest.tid <= referrer.tid) {
            self.reach(Oid::ROOT);
        }
        Ok(())
    }

    /// Handles a reference to the missing object `oid` in a revision that the root reaches.
    fn dangling(&mut self, oid: Oid, from: &Record) -> Result<(), PackError> {
        let referrer = from.oid;
        let tid = from.tid;
        if !self.allow_dangling {
            return Err(PackError::Dangling { oid, referrer, tid });
        }
        if self.missing.is_empty() {
            tracing::warn!(%oid, %referrer, "the pack passes over a missing object");
        }
        self.missing.insert(oid.0);
        Ok(())
    }

    /// Follows the references of one object. Oid order approximates the order on disk.
    fn visit(&mut self) -> Result<bool, PackError> {
        let Some(oid) = self.unvisited.min().map(Oid) else {
            self.left_root = true;
            return Ok(false);
        };
        self.unvisited.remove(oid.0);
        if let Some(revision) = self.reader.revision(oid, self.tid)? {
            self.mark_record(self.reader.record(oid, revision.tid)?)?;
        }
        Ok(true)
    }

    /// Takes one record after the pack time as a root.
    fn scan(&mut self) -> Result<bool, PackError> {
        if let Some(record) = self.scanning.as_mut().and_then(Iterator::next) {
            let record = record?;
            // An undo may bring deleted content back after the second walk has passed its parent.
            if self.live.contains(record.oid.0) {
                self.unchecked.insert(record.oid.0);
            }
            self.mark_record(Some(record))?;
            return Ok(true);
        }
        self.scanning = None;
        if !self.collect || self.scanned >= self.reader.last_tid() {
            return Ok(false);
        }
        let Some(transaction) = self.reader.transaction_from(self.scanned.next())? else {
            return Ok(false);
        };
        self.scanned = transaction.tid;
        self.scanning = Some(self.reader.records(&transaction));
        Ok(true)
    }

    /// Classifies one object.
    fn sweep(&mut self) -> Result<bool, PackError> {
        let Some(from) = self.sweep else {
            return Ok(false);
        };
        let next = self.reader.next_object(from, Tid::MAX)?;
        self.sweep = next.and_then(|(oid, _)| oid.0.checked_add(1).map(Oid));
        let Some((oid, newest)) = next else {
            return Ok(true);
        };
        if self.marked.contains(oid.0) {
            return Ok(true);
        }
        if newest.tid <= self.tid {
            self.garbage.insert(oid.0);
        } else {
            // Written after the pack time just now, so the scan has not seen it.
            self.mark_record(self.reader.record(oid, newest.tid)?)?;
        }
        Ok(true)
    }

    /// Takes one step of the second walk.
    fn check(&mut self) -> Result<bool, PackError> {
        let Some(referrer) = self.unchecked.min().map(Oid) else {
            return Ok(false);
        };
        self.unchecked.remove(referrer.0);
        let Some(newest) = self.reader.revision(referrer, Tid::MAX)? else {
            return Ok(true);
        };
        let Some(record) = self.reader.record(referrer, newest.tid)? else {
            return Ok(true);
        };
        for_each_reference(&record, self.scan_bytes_max, |oid| {
            if self.marked.contains(oid.0) || exists(&self.reader, oid, self.tid)? {
                self.reach(oid);
                return Ok(());
            }
            self.dangling(oid, &record)
        })?;
        Ok(true)
    }
}

fn for_each_reference(
    found: &Record,
    bytes_max: usize,
    mut follow: impl FnMut(Oid) -> Result<(), PackError>,
) -> Result<(), PackError> {
    let Some(data) = &found.data else {
        return Ok(());
    };
    let mut followed = Ok(());
    let read = record::references_within(data, bytes_max, |reference| {
        if followed.is_ok() {
            followed = follow(reference);
        }
    });
    read.map_err(|problem| match problem {
        RecordError::TooManyValues(_) => PackError::TooManyValues {
            object: record::describe(found.oid, data),
            tid: found.tid,
            problem,
        },
        _ => PackError::Unreadable {
            oid: found.oid,
            tid: found.tid,
            problem: problem.to_string(),
        },
    })?;
    followed
}

/// Whether an object exists at `tid` or is written later.
fn exists(reader: &Reader, oid: Oid, tid: Tid) -> Result<bool, StoreError> {
    Ok(reader.revision(oid, tid)?.is_some_and(|then| !then.deleted)
        || reader
            .revision(oid, Tid::MAX)?
            .is_some_and(|now| now.tid > tid))
}
