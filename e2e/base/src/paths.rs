//! The locations of this clone and of the shared cache.

use std::path::{Path, PathBuf};

pub use standby_venv::cache_directory;

/// The root of this clone.
///
/// # Panics
/// Never: this crate is a workspace member.
pub fn repository() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .ancestors()
        .nth(2)
        .expect("this crate is two levels below the root")
        .to_owned()
}

/// The Helm chart of this clone.
pub fn chart() -> PathBuf {
    repository().join("charts/standby")
}

/// The Helm chart for clusters of this clone.
pub fn cluster_chart() -> PathBuf {
    repository().join("charts/standby-cluster")
}
