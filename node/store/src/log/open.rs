//! Opens the log: recovers it, and starts its writer.

use std::path::Path;
use std::sync::Arc;

use super::error::LogError;
use super::options::LogOptions;
use super::reader::LogReader;
use super::recovered::Recovered;
use super::recovery;
use super::writer::LogWriter;
use crate::disk::{DirectoryDisk, Disk};

/// Entry point for opening a node's write-ahead log.
#[derive(Debug)]
pub struct Log;

impl Log {
    /// Opens the log in `dir`, creating it if it is missing. Recovery verifies every frame and
    /// truncates a torn tail. Everything reported in [`Recovered`] is durable on return.
    ///
    /// # Errors
    /// [`LogError::Io`], [`LogError::Option`], [`LogError::Version`], [`LogError::NewerEntry`], or
    /// [`LogError::NoSpace`] if a new segment is needed and does not fit. Corruption is reported in
    /// [`Recovered`], not as an error.
    pub fn open(
        dir: &Path,
        options: LogOptions,
    ) -> Result<(LogWriter, LogReader, Recovered), LogError> {
        let disk = DirectoryDisk::open(dir).map_err(LogError::io("open the log's directory"))?;
        Self::open_on(Arc::new(disk), options)
    }

    /// Like [`Log::open`], for a log that has been opened before. If its segments are missing,
    /// it is reported as damaged instead of new.
    pub fn open_existing(
        dir: &Path,
        options: LogOptions,
    ) -> Result<(LogWriter, LogReader, Recovered), LogError> {
        options.check()?;
        let disk = DirectoryDisk::open(dir).map_err(LogError::io("open the log's directory"))?;
        let found = recovery::recover(&disk)?.expecting_segments();
        LogWriter::start(Arc::new(disk), &options, found)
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
