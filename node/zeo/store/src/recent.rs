//! The objects that the newest transactions changed, so that reconnecting clients cause no reads.
//!
//! Each transaction is filed under the one before it. A list of changes follows these links, so it
//! cannot pass over a transaction that was evicted, or that a resync brought.

use std::collections::BTreeMap;
use std::sync::Arc;

use standby_zeo_protocol::{Oid, Tid};

use crate::committed::Committed;
use crate::limits::RECENT_ENTRY_BYTES;

pub(crate) struct Recent {
    by_previous: BTreeMap<Tid, Committed>,
    bytes: u64,
    bytes_max: u64,
}

impl Recent {
    pub fn new(bytes_max: u64) -> Self {
        Self {
            by_previous: BTreeMap::new(),
            bytes: 0,
            bytes_max,
        }
    }

    pub fn clear(&mut self) {
        *self = Self::new(self.bytes_max);
    }

    /// Adds the transaction that follows `previous`, and evicts the oldest ones that no longer fit.
    pub fn add(&mut self, previous: Tid, commit: Committed) {
        let cost = |commit: &Committed| RECENT_ENTRY_BYTES + size_of_val(&*commit.oids) as u64;
        self.bytes += cost(&commit);
        let replaced = self.by_previous.insert(previous, commit);
        self.bytes -= replaced.as_ref().map_or(0, cost);
        while self.bytes > self.bytes_max
            && let Some((_, oldest)) = self.by_previous.pop_first()
        {
            self.bytes -= cost(&oldest);
        }
    }

    /// The objects of each transaction after `tid`, up to `as_of`. `None` unless all are known.
    pub fn between(&self, mut tid: Tid, as_of: Tid) -> Option<Vec<Arc<[Oid]>>> {
        let mut changes = Vec::new();
        for (previous, commit) in self.by_previous.range(tid..) {
            if *previous != tid || tid >= as_of {
                break;
            }
            changes.push(Arc::clone(&commit.oids));
            tid = commit.tid;
        }
        (tid == as_of).then_some(changes)
    }
}
