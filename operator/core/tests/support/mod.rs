//! Helpers shared by the test modules.

mod files;
mod fixtures;
mod groups;
pub mod seeds;
mod snapshot;

pub use files::{manual_sections, read_files};
pub use fixtures::*;
pub use groups::{GroupExt, SILENT, observed_with_group, streaming};
pub use snapshot::assert_snapshot;
