//! What a running store knows about its own damage. [`crate::losses`] keeps it up to date.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use parking_lot::Mutex;
use standby_zeo_protocol::{Oid, Tid};

use crate::index::Revision;
use crate::meta::PackPoint;
use crate::part::Part;

/// The revisions of a range of transactions, as a scan of the index has found them.
pub(crate) struct Located {
    pub tids: RangeInclusive<Tid>,
    pub revisions: BTreeMap<Tid, BTreeMap<Oid, Revision>>,
}

/// A pack whose revisions could not be removed.
pub(crate) struct FailedCompaction {
    pub pack: PackPoint,
    pub cause: String,
}

#[derive(Default)]
pub(crate) struct Damage {
    /// The parts that are lost for good. They are also stored in the index.
    pub losses: Mutex<BTreeSet<Part>>,
    /// The record files in which this run has met damage. The next pack tries to rewrite them.
    pub files: Mutex<BTreeSet<u32>>,
    /// The last compaction that failed and is not retried.
    pub failed_compaction: Mutex<Option<FailedCompaction>>,
    /// The result of the last scan of the index. It is kept because damage tends to cover neighboring
    /// transactions.
    pub located: Mutex<Option<Located>>,
}

impl Damage {
    /// Why the compaction of `pack` has failed, if it has.
    pub fn compaction_failure(&self, pack: PackPoint) -> Option<String> {
        let failed = self.failed_compaction.lock();
        let failed = failed.as_ref().filter(|failed| failed.pack == pack)?;
        Some(failed.cause.clone())
    }

    pub fn clear(&self) {
        self.losses.lock().clear();
        self.files.lock().clear();
        *self.failed_compaction.lock() = None;
        *self.located.lock() = None;
    }
}
