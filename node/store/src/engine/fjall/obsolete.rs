//! Moves the deletion of merged tables off the writer's thread. A table's last owner deletes it, which
//! takes tens of milliseconds, and fjall gives up its own references during a rotation.

use std::thread::{Builder, JoinHandle};

use super::image::Run;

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
