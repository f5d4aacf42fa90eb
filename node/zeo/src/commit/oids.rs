//! Hands out oids from blocks that are reserved in the log, so that no later primary repeats one.

use std::ops::Range;

use standby_zeo_protocol::Oid;
use standby_zeo_store::Command;
use standby_zeo_store::limits::OID_BLOCK;

/// The answer to a request for oids.
#[derive(Debug)]
pub struct Allocation {
    /// The oids, or `None` until the submitted reservations are applied.
    pub oids: Option<Range<u64>>,
    /// A reservation to submit.
    pub reserve: Option<Command>,
}

#[derive(Debug)]
pub(super) struct Oids {
    next: u64,
    /// The end of the reserved range once every submitted command is applied.
    requested: u64,
}

impl Oids {
    pub(super) fn new(next: Oid) -> Self {
        Self {
            // Clients create the root under its fixed oid.
            next: next.max(Oid::ROOT.next()).0,
            requested: next.0,
        }
    }

    pub(super) fn allocate(&mut self, count: u64, reserved: Oid) -> Allocation {
        let wanted = self.next..self.next.saturating_add(count);
        // Reserving ahead keeps the log's latency out of most calls.
        let low = self.requested < wanted.end.saturating_add(OID_BLOCK / 2);
        let reserve = low.then(|| {
            self.requested = self.requested.saturating_add(OID_BLOCK);
            let end = Oid(self.requested);
            Command::ReserveOids { end }
        });
        let oids = (wanted.end <= reserved.0).then(|| {
            self.next = wanted.end;
            wanted
        });
        Allocation { oids, reserve }
    }

    /// Skips the oids up to one that a queued commit writes.
    pub(super) fn skip_past(&mut self, stored: Oid) {
        self.next = self.next.max(stored.next().0);
        self.requested = self.requested.max(stored.next().0);
    }
}
