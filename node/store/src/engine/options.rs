//! The settings of the production engine.

use std::sync::Arc;

use rustix::process::{Resource, getrlimit};

use super::error::EngineError;
use crate::limits::{
    ENGINE_CACHE_BYTES, ENGINE_FILES, ENGINE_FILES_DIVISOR, ENGINE_MEMTABLE_BYTES,
    RECORD_SEGMENT_BYTES,
};

/// Reduces a value to the part that the state machine needs at startup. Summaries are stored, so a
/// change of the result needs a new version of the segments' format.
pub type Summarize = fn(&[u8]) -> Vec<u8>;

/// Memory and disk settings of the engine.
#[derive(Clone, Debug)]
pub struct FjallOptions {
    /// Block cache capacity in bytes. Only reads populate it.
    pub cache_bytes: u64,
    /// Memtable size in bytes at which writes are flushed to an SST file.
    pub memtable_bytes: u64,
    /// First key of the hot keyspace. Keys below it are written once in ascending order; keys from
    /// it on are rewritten often. If it changes, the next open moves the affected keys.
    pub hot_keys_from: Option<&'static [u8]>,
    /// Whether a new database keeps its records, the pairs below the hot keys, in segments. Their keys
    /// must then have 13 bytes.
    pub uses_segments: bool,
    /// Size in bytes at which a segment is sealed.
    pub segment_bytes: u64,
    /// If set, segments with large values also store their summaries, for `Engine::summaries`.
    pub summarize: Option<Summarize>,
    /// Called when a background collection finds damage in the current contents.
    pub on_damage: Option<DamageHook>,
    /// Whether opening keeps the records that were written after the last checkpoint. No record may
    /// then be added before `FjallEngine::discard_leftovers`.
    pub keeps_leftovers: bool,
}

/// See [`FjallOptions::on_damage`].
#[derive(Clone)]
pub struct DamageHook(pub Arc<dyn Fn(&EngineError) + Send + Sync>);

impl std::fmt::Debug for DamageHook {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("DamageHook")
    }
}

impl FjallOptions {
    /// The default options with [`FjallOptions::hot_keys_from`] set.
    #[must_use]
    pub fn with_hot_keys_from(from: &'static [u8]) -> Self {
        Self {
            hot_keys_from: Some(from),
            ..Self::default()
        }
    }

    /// These options, for a database that is to replace the current one.
    pub(super) fn for_replacement(&self) -> Self {
        Self {
            keeps_leftovers: false,
            ..self.clone()
        }
    }
}

impl Default for FjallOptions {
    fn default() -> Self {
        Self {
            cache_bytes: ENGINE_CACHE_BYTES,
            memtable_bytes: ENGINE_MEMTABLE_BYTES,
            hot_keys_from: None,
            uses_segments: false,
            segment_bytes: RECORD_SEGMENT_BYTES,
            summarize: None,
            on_damage: None,
            keeps_leftovers: false,
        }
    }
}

/// The number of tables or segments to keep open.
pub(super) fn open_files_max() -> usize {
    let limit = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
    let share = usize::try_from(limit / ENGINE_FILES_DIVISOR).unwrap_or(usize::MAX);
    share.clamp(*ENGINE_FILES.start(), *ENGINE_FILES.end())
}
