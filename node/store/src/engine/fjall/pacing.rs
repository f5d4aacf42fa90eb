//! Makes merges sync their output in steps, so that the log's syncs never queue behind a whole table.
//! fjall's only hook inside a merge is a compaction filter, and this one keeps every item.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

use fjall::compaction::filter::{
    CompactionFilter, CompactionFilterResult, Context, Factory, ItemAccessor, Verdict,
};

use crate::limits::{ENGINE_MERGE_SYNC_BYTES, ENGINE_WORKERS};

#[derive(Clone, Default)]
pub(super) struct Pacing {
    /// The keyspace's directory, which is known only once it is open.
    keyspace: Arc<OnceLock<PathBuf>>,
    unsynced_bytes: usize,
}

impl Pacing {
    pub fn start(&self, keyspace: &Path) {
        self.keyspace.get_or_init(|| keyspace.to_owned());
    }
}

impl Factory for Pacing {
    fn name(&self) -> &'static str {
        "pacing"
    }

    fn make_filter(&self, _: &Context) -> Box<dyn CompactionFilter> {
        Box::new(self.clone())
    }
}

impl CompactionFilter for Pacing {
    fn filter_item(&mut self, item: ItemAccessor<'_>, _: &Context) -> CompactionFilterResult {
        self.unsynced_bytes += item.key().len() + item.value()?.len();
        if self.unsynced_bytes >= ENGINE_MERGE_SYNC_BYTES
            && let Some(keyspace) = self.keyspace.get()
        {
            self.unsynced_bytes = 0;
            // A table that cannot be opened here is still synced by the merge that writes it.
            for file in newest(keyspace).flat_map(File::open) {
                file.sync_data()?;
            }
        }
        Ok(Verdict::Keep)
    }
}

/// The tables that may still be growing.
pub(super) fn newest(keyspace: &Path) -> impl Iterator<Item = PathBuf> {
    let tables = keyspace.join("tables");
    let entries = fs::read_dir(&tables).into_iter().flatten().flatten();
    let mut ids: Vec<u64> = entries
        .filter_map(|entry| entry.file_name().to_str()?.parse().ok())
        .collect();
    ids.sort_unstable();
    let newest = ids.into_iter().rev().take(ENGINE_WORKERS);
    newest.map(move |id| tables.join(id.to_string()))
}
