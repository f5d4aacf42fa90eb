//! The locations of this clone and of the shared cache.

use std::path::{Path, PathBuf};

/// `~/.cache/standby`, the cache that all clones share.
pub fn cache_directory() -> PathBuf {
    let home = || PathBuf::from(std::env::var_os("HOME").unwrap_or_else(|| "/root".into()));
    let caches = std::env::var_os("XDG_CACHE_HOME");
    caches
        .map_or_else(|| home().join(".cache"), PathBuf::from)
        .join("standby")
}

/// The root of this clone.
///
/// # Panics
/// Never: this crate is a workspace member.
pub fn repository() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .parent()
        .expect("e2e has a parent directory")
        .to_owned()
}

/// The Helm chart of this clone.
pub fn chart() -> PathBuf {
    repository().join("charts/standby")
}
