//! The highest recorded view of each cluster that this pod has seen, as leader or not.
//!
//! Restoring the API server's store from a backup rolls back every object at once. This watermark
//! survives that and reveals it (V10). It is a lower bound, not the current view.

use std::collections::HashMap;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;
use standby_api::StandbyViewSpec;
use standby_core::View;
use tracing::warn;

use crate::key::Key;

/// The highest view seen per cluster. Clones share state.
#[derive(Clone, Debug, Default)]
pub struct ViewWatermarks {
    views: Arc<Mutex<HashMap<Key, View>>>,
    /// Where views are persisted across restarts, as `<namespace>/<cluster>.json`.
    directory: Option<PathBuf>,
}

impl ViewWatermarks {
    /// Loads the views that an earlier process persisted in `directory`, skipping unreadable files.
    #[must_use]
    pub fn load_from(directory: &Path) -> Self {
        let views = load(directory).unwrap_or_else(|error| {
            warn!(folder = %directory.display(), %error, "failed to load the view watermarks");
            HashMap::new()
        });
        Self {
            views: Arc::new(Mutex::new(views)),
            directory: Some(directory.to_owned()),
        }
    }

    /// Raises the watermark to `view`. A view with a different cluster ID replaces the earlier
    /// cluster's.
    pub fn saw(&self, key: &Key, view: View) {
        let mut views = self.views.lock();
        if views.get(key).is_none_or(|known| view.supersedes(known)) {
            self.persist(key, &view);
            views.insert(key.clone(), view);
        }
    }

    /// The highest view seen for a cluster.
    #[must_use]
    pub fn highest(&self, key: &Key) -> Option<View> {
        self.views.lock().get(key).cloned()
    }

    /// Removes the watermark of a deleted cluster.
    pub fn forget(&self, key: &Key) {
        let mut views = self.views.lock();
        views.remove(key);
        if let Some(directory) = &self.directory {
            // A leftover file is harmless: a later cluster with this name either has a different
            // ID, or adopts the retained volumes and continues above this view.
            let _ = fs::remove_file(file(directory, key));
        }
    }

    /// Best effort, since the view is also in memory. The chart mounts a tmpfs here, so the write
    /// cannot block.
    fn persist(&self, key: &Key, view: &View) {
        let Some(directory) = &self.directory else {
            return;
        };
        let path = file(directory, key);
        if let Err(error) = write(&path, view) {
            warn!(file = %path.display(), %error, "failed to persist a view watermark");
        }
    }
}

fn file(directory: &Path, key: &Key) -> PathBuf {
    directory
        .join(&key.namespace)
        .join(format!("{}.json", key.name))
}

/// Writes atomically, so that a crash leaves the previous contents.
fn write(path: &Path, view: &View) -> io::Result<()> {
    if let Some(directory) = path.parent() {
        fs::create_dir_all(directory)?;
    }
    let next = path.with_extension("next");
    fs::write(&next, serde_json::to_vec(&StandbyViewSpec::from(view))?)?;
    fs::rename(&next, path)
}

fn load(directory: &Path) -> io::Result<HashMap<Key, View>> {
    fs::create_dir_all(directory)?;
    let mut views = HashMap::new();
    for namespace in fs::read_dir(directory)? {
        let namespace = namespace?;
        if !namespace.file_type()?.is_dir() {
            continue;
        }
        for file in fs::read_dir(namespace.path())? {
            let path = file?.path();
            let name = path.file_stem().unwrap_or_default().to_string_lossy();
            let key = Key {
                namespace: namespace.file_name().to_string_lossy().into_owned(),
                name: name.into_owned(),
            };
            if path
                .extension()
                .is_some_and(|extension| extension == "json")
                && let Some(view) = read(&path)
            {
                views.insert(key, view);
            }
        }
    }
    Ok(views)
}

fn read(path: &Path) -> Option<View> {
    let spec: StandbyViewSpec = serde_json::from_slice(&fs::read(path).ok()?).ok()?;
    View::try_from(&spec).ok()
}

#[cfg(test)]
mod tests;
