//! Makes merges sync their output in steps, so that the log's syncs never queue behind a whole table.
//! fjall's only hook inside a merge is a compaction filter, and this one keeps every item.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

use fjall::compaction::filter::{
    CompactionFilter, CompactionFilterResult, Context, Factory, ItemAccessor, Verdict,
};

use crate::limits::{ENGINE_MERGE_SYNC_BYTES, ENGINE_WORKERS};

#[derive(Clone, Default)]
pub(super) struct Pacing {
    /// The directory of the tables, which is known only once the keyspace is open.
    tables: Arc<OnceLock<PathBuf>>,
    unsynced_bytes: usize,
}

impl Pacing {
    pub fn start(&self, keyspace: &Path) {
        self.tables.get_or_init(|| keyspace.join("tables"));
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
            && let Some(tables) = self.tables.get()
        {
            self.unsynced_bytes = 0;
            sync_newest(tables)?;
        }
        Ok(Verdict::Keep)
    }
}

/// Syncs the tables that may still be growing. One that cannot be opened is left to its writer.
fn sync_newest(tables: &Path) -> io::Result<()> {
    let entries = fs::read_dir(tables).into_iter().flatten().flatten();
    let mut ids: Vec<u64> = entries
        .filter_map(|it| it.file_name().to_str()?.parse().ok())
        .collect();
    ids.sort_unstable();
    let newest = ids.iter().rev().take(ENGINE_WORKERS);
    newest
        .flat_map(|id| File::open(tables.join(id.to_string())))
        .try_for_each(|file| file.sync_data())
}
