//! Helpers shared by the test modules.

mod files;
mod fixtures;
mod snapshot;

pub use files::{manual_sections, read_files};
pub use fixtures::*;
pub use snapshot::assert_snapshot;
