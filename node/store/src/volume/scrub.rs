//! The scrub's settings, cursor and findings, stored so that they survive a restart.

use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::checksummed::{self, Dir, Record};
use super::directory::Volume;
use super::error::VolumeError;
use crate::disk::Disk;

const SCRUB_FILE: &str = "scrub";

/// The contents of the scrub file.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct StoredScrub {
    /// The running time between passes; zero if they run only on request.
    pub interval_seconds: u64,
    /// The read rate.
    pub bytes_per_second: u64,
    /// The running time since the last pass.
    pub waited_ms: u64,
    /// The part of the interval by which the first pass is early.
    pub head_start_percent: u64,
    /// The pass in progress.
    pub pass: Option<ScrubPass>,
    /// The requests whose passes have ended, oldest first.
    pub answered: Vec<String>,
    /// When the last pass ended, in seconds since 1970; zero if none did.
    pub last_finished_unix: i64,
    /// The same for the last pass without findings.
    pub last_clean_unix: i64,
    /// The damaged files.
    pub findings: Vec<ScrubFinding>,
    /// A random ID, chosen with the first of the findings.
    pub damage_id: String,
}

/// One pass over all files.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ScrubPass {
    /// The requests that arrived before it began.
    pub requests: Vec<String>,
    /// It became due by the interval, so nothing waits for its result.
    pub is_routine: bool,
    /// Where it continues.
    pub cursor: ScrubPlace,
    /// The bytes read so far.
    pub verified_bytes: u64,
    /// An estimate of all the bytes to read; zero before the first read.
    pub total_bytes: u64,
}

/// A position in a pass.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScrubPlace {
    /// The number of the [`Scrubbable`](crate::scrub::Scrubbable).
    pub part: usize,
    /// A key of that part.
    pub key: u64,
}

/// A damaged file.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ScrubFinding {
    /// The path, relative to the data directory if the file is in it.
    pub file: String,
    /// What is wrong with the file.
    pub problem: String,
    /// Where to check it again.
    pub place: ScrubPlace,
    /// The pass in progress has not found it yet.
    pub is_inherited: bool,
}

impl Record for StoredScrub {
    const MAGIC: &'static str = "standby-scrub";
    const VERSIONS: RangeInclusive<u32> = 1..=1;
}

/// A volume's scrub file. It is independent of the other files, so another thread may own it.
pub struct ScrubFile {
    disk: Arc<dyn Disk>,
    path: PathBuf,
}

impl ScrubFile {
    /// The scrub file of `volume`, which may not exist.
    pub fn of(volume: &Volume) -> Self {
        Self {
            disk: Arc::clone(&volume.disk),
            path: volume.path.clone(),
        }
    }

    /// The data directory.
    pub fn data_dir(&self) -> &Path {
        &self.path
    }

    /// Returns the contents, or `None` if the file was never written.
    pub fn load(&self) -> Result<Option<StoredScrub>, VolumeError> {
        checksummed::read(self.dir(), SCRUB_FILE)
    }

    /// Atomically and durably replaces the contents.
    pub fn store(&self, scrub: &StoredScrub) -> Result<(), VolumeError> {
        checksummed::write(self.dir(), SCRUB_FILE, scrub)
    }

    fn dir(&self) -> Dir<'_> {
        Dir {
            disk: self.disk.as_ref(),
            path: &self.path,
        }
    }
}
