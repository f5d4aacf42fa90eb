//! A disk whose power fails at a chosen operation.

use rand::rngs::StdRng;

use crate::tree::Tree;

/// So little that a node checks it before each batch of entries.
pub const FREE_BYTES: u64 = 2 << 30;
/// Too little to apply entries, and enough for a checkpoint.
const LOW_FREE_BYTES: u64 = 32 << 20;

/// An operation that changes the disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operation {
    Create,
    Write,
    Rename,
    Remove,
    Sync,
    SyncFileSystem,
}

/// Selects operations by their kind and path.
pub type Filter = fn(Operation, &str) -> bool;

/// When the power fails.
#[derive(Clone, Copy)]
pub struct Trigger {
    /// The operation with which counting starts.
    pub from: Filter,
    /// The number of operations that still succeed. Consecutive writes to one file count once.
    pub after: u32,
    /// An operation that cuts the count short, because the phase of interest ends with it.
    pub until: Filter,
}

#[derive(Default)]
pub struct Disk {
    pub tree: Tree,
    /// The number of times that it was powered on.
    pub boots: u32,
    /// The operation at which the power failed. All later ones fail too.
    pub failed_at: Option<(Operation, String)>,
    /// The syncs that succeed without effect, in a mutation test.
    pub ignored_syncs: Option<Filter>,
    trigger: Option<Trigger>,
    last_counted: Option<(Operation, String)>,
    is_low: bool,
}

impl Disk {
    pub fn arm(&mut self, trigger: Trigger) {
        (self.trigger, self.last_counted) = (Some(trigger), None);
    }

    /// Returns whether the power lasts for this operation.
    pub fn admit(&mut self, operation: Operation, path: &str) -> bool {
        if let Some(trigger) = &mut self.trigger
            && (self.last_counted.is_some() || (trigger.from)(operation, path))
        {
            let this = Some((operation, path.to_owned()));
            if trigger.after == 0 || (trigger.until)(operation, path) {
                (self.failed_at, self.trigger) = (this, None);
            } else if self.last_counted != this {
                trigger.after -= 1;
                self.last_counted = this;
            }
        }
        self.failed_at.is_none()
    }

    /// Makes the disk usable again, with all unsynced changes still pending.
    pub fn resume(&mut self) {
        (self.trigger, self.failed_at, self.is_low) = (None, None, false);
        self.boots += 1;
    }

    pub fn power_cycle(&mut self, random: &mut StdRng) {
        self.tree.lose_power(random);
        self.resume();
    }

    /// Reports little free space once. A node then checkpoints and releases its log, which would
    /// otherwise take up to 64 MiB of writes.
    pub fn provoke_checkpoint(&mut self) {
        self.is_low = true;
    }

    pub fn free_bytes(&mut self) -> u64 {
        if std::mem::take(&mut self.is_low) {
            LOW_FREE_BYTES
        } else {
            FREE_BYTES
        }
    }
}
