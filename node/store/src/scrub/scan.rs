//! How a scrub reports to its caller.

use std::io;
use std::path::{Path, PathBuf};

/// Paces a scrub, and receives its results.
pub trait Scan {
    /// Called after each read. An error of the kind [`io::ErrorKind::Other`] interrupts the scrub.
    fn pace(&mut self, bytes: u64) -> io::Result<()>;

    /// The scrub will read `bytes` that `Scrubbable::bytes` omits.
    fn discovered(&mut self, _bytes: u64) {}

    /// Everything below `key` is done, so an interrupted scrub can resume there.
    fn reached(&mut self, _key: u64) {}

    /// A file is damaged. Scrubbing `key` checks it again.
    fn damaged(&mut self, key: u64, file: &Path, problem: &io::Error);
}

/// Collects the keys and paths of damaged files, without pacing.
impl Scan for Vec<(u64, PathBuf)> {
    fn pace(&mut self, _bytes: u64) -> io::Result<()> {
        Ok(())
    }

    fn damaged(&mut self, key: u64, file: &Path, _problem: &io::Error) {
        self.push((key, file.to_owned()));
    }
}
