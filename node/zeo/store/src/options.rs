//! The store's settings. They affect only this node, so nodes of one cluster may differ.

use std::sync::Arc;

use crate::error::StoreError;
use crate::limits::{
    APPLY_STEP_BYTES, CACHE_BYTES, CHECKPOINT_RECORDS, CHUNK_BYTES, RECORD_FILE_DISK_DIVISOR,
    RECORD_FILE_MAX_BYTES, RECORD_FILE_MIN_BYTES,
};

/// Is called when a record, a blob or a stage is found damaged, before the error is returned.
pub type DamageHook = Arc<dyn Fn(&StoreError) + Send + Sync>;

/// Settings of a [`crate::ZeoState`].
#[derive(Clone)]
pub struct StoreOptions {
    /// Memory for the caches of current revisions and recent changes. The engine has its own cache.
    pub cache_bytes: u64,
    /// Size of the largest record that may be read into memory.
    pub record_bytes_max: u64,
    /// Size at which the next transaction starts a new record file.
    pub file_bytes: u64,
    /// Whether a resync requests only the current revision of each object.
    pub fast_recovery: bool,
    /// Number of records after which a checkpoint starts.
    pub checkpoint_records: usize,
    /// Amount of a large commit that one call to `apply` processes.
    pub step_bytes: u64,
    /// Size of the snapshot chunks that this node sends.
    pub chunk_bytes: usize,
    /// Lets the node replace a damaged state.
    pub on_damage: Option<DamageHook>,
    /// Whether to open even with missing or short files, because nothing can replace them.
    pub is_only_copy: bool,
    /// Whether opening changes no record file or stage. Nothing may then be applied or compacted.
    pub keeps_leftovers: bool,
}

impl StoreOptions {
    /// The record file size for a disk of this size.
    pub fn record_file_bytes(disk_total_bytes: u64) -> u64 {
        (disk_total_bytes / RECORD_FILE_DISK_DIVISOR)
            .clamp(RECORD_FILE_MIN_BYTES, RECORD_FILE_MAX_BYTES)
    }
}

impl Default for StoreOptions {
    fn default() -> Self {
        Self {
            cache_bytes: CACHE_BYTES,
            record_bytes_max: u64::MAX,
            file_bytes: RECORD_FILE_MAX_BYTES,
            fast_recovery: false,
            checkpoint_records: CHECKPOINT_RECORDS,
            step_bytes: APPLY_STEP_BYTES,
            chunk_bytes: CHUNK_BYTES,
            on_damage: None,
            is_only_copy: false,
            keeps_leftovers: false,
        }
    }
}
