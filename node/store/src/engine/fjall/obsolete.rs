//! Moves the deletion of merged tables off the writer's thread. A table's last owner deletes it, which
//! takes tens of milliseconds, and fjall gives up its own references during a rotation.

use std::sync::Arc;
use std::thread::{Builder, JoinHandle};

use fjall::{AbstractTree as _, Keyspace};
use lsm_tree::Table;

/// A sorted run: SST files with disjoint key ranges, in key order.
pub(super) type Run = Arc<[Table]>;

/// The current tables of a keyspace. Their files are not deleted while the result exists.
pub(super) fn files_of(keyspace: &Keyspace) -> Vec<Run> {
    let version = keyspace.tree.current_version();
    let runs = version.iter_levels().flat_map(|level| level.iter());
    runs.map(|run| Arc::from(run.to_vec())).collect()
}

/// Keeps the tables of one rotation until the next. Dropping it finishes all deletions.
#[derive(Default)]
pub(super) struct PinnedTables {
    runs: Vec<Run>,
    releasing: Option<JoinHandle<()>>,
}

impl PinnedTables {
    /// Pins `runs`, and releases the earlier ones in the background, or here if no thread starts.
    pub fn replace(&mut self, runs: Vec<Run>) {
        self.join();
        let earlier = std::mem::replace(&mut self.runs, runs);
        self.releasing = Builder::new()
            .name("delete-tables".into())
            .spawn(|| drop(earlier))
            .ok();
    }

    fn join(&mut self) {
        if let Some(thread) = self.releasing.take() {
            // The next start removes the files that a panic has left.
            let _ = thread.join();
        }
    }
}

impl Drop for PinnedTables {
    fn drop(&mut self) {
        self.join();
    }
}
