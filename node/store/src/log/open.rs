//! Opens the log: recovers it, and starts its writer.

use std::path::Path;
use std::sync::Arc;

use super::error::LogError;
use super::options::LogOptions;
use super::reader::LogReader;
use super::recovered::Recovered;
use super::recovery::{self, Scanned};
use super::writer::LogWriter;
use crate::disk::{DirectoryDisk, Disk};

pub(super) fn open_directory(dir: &Path) -> Result<DirectoryDisk, LogError> {
    DirectoryDisk::open(dir).map_err(LogError::io("open the log's directory"))
}

/// Entry point for opening a node's write-ahead log.
#[derive(Debug)]
pub struct Log;

impl Log {
    /// Opens the log in `dir`, creating it if it is missing. Recovery verifies every frame and
    /// truncates a torn tail. Everything reported in [`Recovered`] is durable on return.
    ///
    /// # Errors
    /// [`LogError::Io`], [`LogError::SegmentSize`], [`LogError::Version`], [`LogError::NewerEntry`],
    /// or [`LogError::NoSpace`] if a new segment is needed and does not fit. Corruption is reported in
    /// [`Recovered`], not as an error.
    pub fn open(
        dir: &Path,
        options: LogOptions,
    ) -> Result<(LogWriter, LogReader, Recovered), LogError> {
        Self::open_on(Arc::new(open_directory(dir)?), options)
    }

    /// Does the first half of [`Log::open`], which changes no file. A log that `must_exist` is reported
    /// as damaged instead of new if its segments are missing.
    pub fn examine(dir: &Path, must_exist: bool) -> Result<ExaminedLog, LogError> {
        let disk = open_directory(dir)?;
        let mut found = recovery::recover(&disk)?;
        if must_exist {
            found = found.expecting_segments();
        }
        Ok(ExaminedLog { disk, found })
    }

    /// Returns what [`Log::open`] would find, and changes no file.
    pub fn inspect(dir: &Path) -> Result<Recovered, LogError> {
        Ok(Self::examine(dir, false)?.recovered())
    }

    /// Like [`Log::open`], on the given disk.
    pub fn open_on(
        disk: Arc<dyn Disk>,
        options: LogOptions,
    ) -> Result<(LogWriter, LogReader, Recovered), LogError> {
        options.check()?;
        let found = recovery::recover(disk.as_ref())?;
        LogWriter::start(disk, &options, found)
    }
}

/// A log that has been read and verified, but not changed yet.
pub struct ExaminedLog {
    disk: DirectoryDisk,
    found: Scanned,
}

impl ExaminedLog {
    /// What opening it will report.
    pub fn recovered(&self) -> Recovered {
        self.found.recovered()
    }

    /// Does the second half of [`Log::open`].
    pub fn open(self, options: LogOptions) -> Result<(LogWriter, LogReader, Recovered), LogError> {
        options.check()?;
        LogWriter::start(Arc::new(self.disk), &options, self.found)
    }
}
