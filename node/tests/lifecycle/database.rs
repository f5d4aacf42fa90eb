//! What the test needs from an interface: a client and an oracle.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use anyhow::Result;
use rand::rngs::StdRng;
use standby_testkit::Interface;

use crate::rewind::Address;

/// Each key or reachable object, with its value and its revision.
pub type Contents = BTreeMap<String, String>;

/// The keys that could not be read.
pub type Errors = BTreeMap<String, anyhow::Error>;

/// The size of a [`Database::flood`], which exceeds a log segment and the retained log.
pub const FLOOD_MIB: usize = 6;

/// Data to compare with the oracle.
#[derive(Debug)]
pub enum Source {
    /// A node's address.
    Server(String),
    /// The data directory of a standalone node.
    Volume(PathBuf),
    /// A directory with `Data.fs` and its blobs.
    FileStorage(PathBuf),
}

/// A mark is a revision or a transaction ID. There is one writer, so the oracle knows their order.
pub trait Database: 'static {
    const INTERFACE: Interface;
    /// Makes a node discard, on a schedule, history that is older than any that the test reads.
    const SCHEDULE_FLAG: &str;
    /// The flag of `restore` that takes a mark.
    fn mark_flag(mark: u64) -> String;

    type Write;

    /// Resets the oracle. Returns the empty state, and then each state of `dir/Data.fs` if it
    /// created one to import.
    fn reset(&self, dir: &Path, seed: u64) -> Result<Vec<(u64, Contents)>>;
    /// Draws the next write.
    fn draw(&self, rng: &mut StdRng) -> Result<Self::Write>;
    /// Commits a write, unless an earlier attempt did. Returns its mark.
    async fn send(address: &str, write: &Self::Write) -> Result<u64>;
    /// Applies an acknowledged write to the oracle.
    fn apply(&self, write: Self::Write, mark: u64) -> Result<Contents>;
    /// The write that restores the oracle's contents to what they were at `mark`, if they differ.
    fn rewind_write(&self, mark: u64) -> Result<Option<Self::Write>>;
    /// Rewinds to `mark`, or resumes that if `file` exists. Returns the new mark, if there is one.
    async fn rewind(primary: Address<'_>, mark: u64, file: &Path) -> Result<Option<u64>>;
    /// Makes the oracle forget the writes after `mark`.
    fn roll_back(&self, mark: u64) -> Result<()>;

    /// The oldest mark that stays readable after a [`Database::pack`] up to a state and its time.
    fn pack_mark(mark: u64, unix_ms: u64) -> u64;
    /// Packs or compacts.
    async fn pack(address: &str, mark: u64) -> Result<()>;
    /// Fills the log without changing the contents.
    async fn flood(address: &str) -> Result<()>;
    /// Copies the database into `dir`.
    async fn export(address: &str, dir: &Path) -> Result<Source>;
    /// Succeeds if a primary answers.
    async fn ping(address: &str) -> Result<()>;
    /// Reads the contents at each mark, or the current ones for `None`.
    async fn read(&self, source: &Source, marks: &[Option<u64>]) -> Result<Vec<Contents>>;
    /// Reads at least `keys`, and goes on after a failure.
    async fn read_each(address: &str, keys: &[String], mark: Option<u64>) -> (Contents, Errors);
    /// Exports what is intact, if the interface can. Returns what the export has of `keys`, and the
    /// keys that it lists as left out.
    async fn export_intact(
        &self,
        address: &str,
        dir: &Path,
        keys: &[String],
    ) -> Result<Option<(Contents, Vec<String>)>>;
}
