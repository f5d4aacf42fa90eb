//! Keeps the [`Timeline`] in a file beside the engine, so that it outlasts a restart. Without the file,
//! only rewinds to earlier times are affected, so no failure here stops the node.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use crate::limits::{TIMELINE_SAVE_AT_EXIT_MS, TIMELINE_SAVE_MS};
use crate::state::{ReadView, Timeline};

const FILE: &str = "times";

/// Gives a state that was just opened the times that were saved in `dir`.
pub(super) fn load(view: &ReadView, dir: &Path) {
    let saved = fs::read(dir.join(FILE)).ok();
    if let Some(timeline) = saved.and_then(|bytes| Timeline::decode(&bytes)) {
        view.set_timeline(timeline);
    }
}

/// Saves the timeline at intervals, if it has changed.
pub(super) async fn keep_saved(view: ReadView, dir: PathBuf) {
    // This notes that the revisions without a time are older than the start.
    view.timeline();
    let mut saved = Timeline::default();
    loop {
        tokio::time::sleep(Duration::from_millis(TIMELINE_SAVE_MS)).await;
        let timeline = view.timeline();
        if timeline != saved && save(&timeline, &dir).await {
            saved = timeline;
        }
    }
}

/// Saves the timeline, unless that would hold up the exit.
pub(super) async fn save_at_exit(view: &ReadView, dir: &Path) {
    let limit = Duration::from_millis(TIMELINE_SAVE_AT_EXIT_MS);
    let _ = tokio::time::timeout(limit, save(&view.timeline(), dir)).await;
}

/// Returns whether the file was replaced.
async fn save(timeline: &Timeline, dir: &Path) -> bool {
    let (bytes, path) = (timeline.encode(), dir.join(FILE));
    let written = tokio::task::spawn_blocking(move || {
        let new = path.with_extension("new");
        let mut file = File::create(&new)?;
        file.write_all(&bytes)?;
        file.sync_data()?;
        fs::rename(new, path)
    });
    let written = written.await.map_err(io::Error::other).flatten();
    let log = |error: &io::Error| tracing::debug!(%error, "cannot save the times of revisions");
    written.inspect_err(log).is_ok()
}
