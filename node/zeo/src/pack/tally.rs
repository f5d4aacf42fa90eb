//! Counts what a pack removes, before it does.

use standby_zeo_protocol::{Oid, Tid, Value};
use standby_zeo_store::{Reader, StoreError};

use super::Collector;

/// What a pack removes.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Tally {
    /// The pack time.
    pub(super) until: Tid,
    /// Unreachable objects.
    pub(super) objects: u64,
    pub(super) missing_objects: u64,
    revisions: u64,
    blobs: u64,
    bytes: u64,
    /// The first object that is not counted yet.
    next: Oid,
}

impl Tally {
    pub(super) fn new(until: Tid) -> Self {
        Self {
            until,
            ..Self::default()
        }
    }

    /// Counts the dead revisions of up to `steps` objects. Returns true after the last one.
    pub(super) fn advance(
        &mut self,
        reader: &Reader,
        collector: &Collector,
        steps: usize,
    ) -> Result<bool, StoreError> {
        for _ in 0..steps {
            let Some((oid, current)) = reader.next_object(self.next, self.until)? else {
                return Ok(true);
            };
            self.next = oid.next();
            let is_dead = current.deleted || collector.is_garbage(oid);
            let mut through = if is_dead {
                current.tid
            } else {
                current.tid.previous()
            };
            while let Some(dead) = reader.revision(oid, through)? {
                self.revisions += 1;
                self.bytes += u64::from(dead.size);
                if dead.blob {
                    self.blobs += 1;
                    self.bytes += match reader.record(oid, dead.tid) {
                        // The pack removes it all the same.
                        Err(StoreError::Unreadable { .. }) => 0,
                        record => record?
                            .and_then(|record| record.blob)
                            .map_or(0, |blob| blob.size),
                    };
                }
                through = dead.tid.previous();
            }
        }
        Ok(false)
    }
}

impl From<Tally> for Value {
    fn from(tally: Tally) -> Self {
        Self::dict([
            ("until", tally.until.into()),
            ("objects", tally.objects.into()),
            ("missing_objects", tally.missing_objects.into()),
            ("revisions", tally.revisions.into()),
            ("blobs", tally.blobs.into()),
            ("bytes", tally.bytes.into()),
        ])
    }
}
