//! The names of the files that several parts of a volume need to know.

use std::path::Path;

use crate::engine::FjallEngine;

pub(super) const LOCK_FILE: &str = "lock";
/// The file that every volume has.
pub const IDENTITY_FILE: &str = "identity";
pub(super) const STATE_FILE: &str = "state";

/// Whether the volume that was opened at `path` is known to have been removed.
pub(super) fn is_volume_removed(path: &Path) -> bool {
    matches!(path.join(IDENTITY_FILE).try_exists(), Ok(false))
}

/// Whether `path` has the files by which a salvage recognizes a volume.
pub(super) fn is_volume(path: &Path) -> bool {
    let has = |name| path.join(name).exists();
    let has_state = FjallEngine::exists(&path.join("engine")) || has("engine/records");
    has(IDENTITY_FILE) || has(STATE_FILE) || (has("log") && has("engine")) || has_state
}
