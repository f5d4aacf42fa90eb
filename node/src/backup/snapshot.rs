//! Identifies the etcd snapshot that a restore would import.

use std::time::UNIX_EPOCH;

use standby_archive::{Error, Result, Store, StoreOptions};
use standby_control::archive::INVALID_SNAPSHOT;

/// The fingerprint of the snapshot `path`, which is an object if the store has a URL, and else a file.
pub(super) async fn fingerprint(store: &StoreOptions, path: &str) -> Result<String> {
    if store.url.is_some() {
        let name = path.trim_start_matches('/');
        return Store::open(store)?.fingerprint(name).await;
    }
    let failed = |error| Error::new(INVALID_SNAPSHOT, format!("{path}: {error}"));
    let metadata = std::fs::metadata(path).map_err(failed)?;
    let modified = metadata.modified().map_err(failed)?;
    let modified = modified.duration_since(UNIX_EPOCH).unwrap_or_default();
    let state = format!("file {} {}", metadata.len(), modified.as_micros());
    Ok(standby_archive::fingerprint(&state))
}
