//! Tests with files that ZODB wrote and against the stock server. Imports need a node, and are
//! tested in `standby-node`.

mod check;
mod stock;

use std::path::{Path, PathBuf};
use std::process::Command;

use tempfile::TempDir;

const FIXTURES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/fixtures");

/// A copy of a fixture that may be changed.
struct Database(TempDir);

impl Database {
    fn empty() -> Self {
        Self(tempfile::tempdir().expect("a directory"))
    }

    fn copy(fixture: &str) -> Self {
        let copy = Self::empty();
        let source = Path::new(FIXTURES).join(fixture).join(".");
        let status = Command::new("cp")
            .arg("-R")
            .arg(source)
            .arg(copy.0.path())
            .status();
        assert!(status.expect("cp runs").success());
        copy
    }

    fn file(&self) -> PathBuf {
        self.0.path().join("Data.fs")
    }

    fn blobs(&self) -> PathBuf {
        self.0.path().join("blobs")
    }
}
