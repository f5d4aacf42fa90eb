//! The segments' files. Only a bounded number stay open, and the others are reopened when read.

use std::collections::VecDeque;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use rustix::io::Errno;

use crate::disk::DiskFile as _;
use crate::engine::error::{CORRUPT_KINDS, EngineError, corruption, io_error};

/// The segments' directory, inside that of their database.
pub(in crate::engine) const DIRECTORY: &str = "segments";
const SUFFIX: &str = ".records";

pub(super) fn path_of(dir: &Path, id: u64) -> PathBuf {
    dir.join(format!("{id:010}{SUFFIX}"))
}

/// The numbers of the segments in `dir`.
pub(super) fn ids_in(dir: &Path) -> io::Result<Vec<u64>> {
    let mut ids = Vec::new();
    for entry in fs::read_dir(dir)? {
        let name = entry?.file_name();
        let number = name.to_str().and_then(|name| name.strip_suffix(SUFFIX));
        ids.extend(number.and_then(|digits| digits.parse::<u64>().ok()));
    }
    Ok(ids)
}

/// Wraps an error from reading `path`. It counts as damage if the data is wrong or missing.
pub(super) fn read_error(path: &Path, error: &io::Error) -> EngineError {
    if CORRUPT_KINDS.contains(&error.kind()) {
        return corruption(format!("{}: {error}", path.display()));
    }
    write_error(path, error)
}

pub(super) fn write_error(path: &Path, error: &io::Error) -> EngineError {
    let message = format!("{}: {error}", path.display());
    io_error(io::Error::new(error.kind(), message))
}

pub(super) struct Directory {
    pub path: PathBuf,
    next_id: AtomicU64,
    /// The open files that may be closed, oldest first.
    closable: Mutex<VecDeque<Weak<SegmentFile>>>,
    open_max: usize,
}

impl Directory {
    pub fn new(path: PathBuf, next_id: u64, open_max: usize) -> Arc<Self> {
        Arc::new(Self {
            path,
            next_id: next_id.into(),
            closable: Mutex::default(),
            open_max,
        })
    }

    /// A number above those of all segments so far.
    pub fn next_id(&self) -> u64 {
        self.next_id.load(Ordering::Relaxed)
    }

    /// An existing segment, which is opened when it is read.
    pub fn file(self: &Arc<Self>, id: u64) -> Arc<SegmentFile> {
        Arc::new(SegmentFile {
            id,
            path: path_of(&self.path, id),
            unreadable_at: Mutex::default(),
            handle: Mutex::default(),
            dir: Arc::clone(self),
        })
    }

    pub fn create(self: &Arc<Self>) -> Result<Arc<SegmentFile>, EngineError> {
        let file = self.file(self.next_id.fetch_add(1, Ordering::Relaxed));
        let opened = file.open_for_writing(true);
        opened.map_err(|error| write_error(&file.path, &error))?;
        Ok(file)
    }
}

/// A segment's file. A reader that holds a reference to it keeps it from being removed.
pub(super) struct SegmentFile {
    pub id: u64,
    pub path: PathBuf,
    /// The offset of the last record that could not be read.
    pub unreadable_at: Mutex<Option<u64>>,
    handle: Mutex<Option<Arc<File>>>,
    dir: Arc<Directory>,
}

impl SegmentFile {
    /// The file stays open until [`SegmentFile::allow_closing`], so that a sync reports every error.
    pub fn open_for_writing(&self, is_new: bool) -> io::Result<()> {
        let mut options = File::options();
        let file = options.read(true).write(true).create_new(is_new);
        *self.handle.lock() = Some(Arc::new(file.open(&self.path)?));
        Ok(())
    }

    pub fn allow_closing(self: &Arc<Self>) {
        let mut closable = self.dir.closable.lock();
        closable.push_back(Arc::downgrade(self));
        if closable.len() > self.dir.open_max {
            let oldest = closable.pop_front().and_then(|file| file.upgrade());
            drop(closable);
            drop(oldest.and_then(|file| file.handle.lock().take()));
        }
    }

    pub fn handle(self: &Arc<Self>) -> io::Result<Arc<File>> {
        let mut handle = self.handle.lock();
        if let Some(file) = &*handle {
            return Ok(Arc::clone(file));
        }
        let file = Arc::clone(handle.insert(Arc::new(File::open(&self.path)?)));
        drop(handle);
        self.allow_closing();
        Ok(file)
    }

    /// Like [`SegmentFile::read`], for bytes that may not be needed: a failure is not recorded.
    pub fn try_read(
        self: &Arc<Self>,
        buffer: &mut Vec<u8>,
        offset: u64,
        bytes: usize,
    ) -> io::Result<()> {
        buffer.resize(bytes, 0);
        let read = self.handle().and_then(|file| file.read_at(buffer, offset));
        buffer.truncate(*read.as_ref().unwrap_or(&0));
        read.map(drop)
    }

    /// Reads `bytes` from `offset` into `buffer`, or fewer if the file ends first. A lasting failure
    /// marks the record at `offset` as unreadable.
    pub fn read(
        self: &Arc<Self>,
        buffer: &mut Vec<u8>,
        offset: u64,
        bytes: usize,
    ) -> Result<(), EngineError> {
        self.try_read(buffer, offset, bytes).map_err(|error| {
            let is_lasting = CORRUPT_KINDS.contains(&error.kind())
                || Errno::from_io_error(&error) == Some(Errno::IO);
            if is_lasting {
                *self.unreadable_at.lock() = Some(offset);
            }
            read_error(&self.path, &error)
        })
    }

    /// Marks the record at `offset` as unreadable because it fails its checksum, and returns the error.
    pub fn damaged(&self, offset: u64) -> EngineError {
        *self.unreadable_at.lock() = Some(offset);
        let path = self.path.display();
        corruption(format!("{path}: the record at byte {offset} is corrupt"))
    }

    pub fn write(self: &Arc<Self>, bytes: &[u8], offset: u64) -> Result<(), EngineError> {
        let written = self.handle().and_then(|file| file.write_at(bytes, offset));
        written.map_err(|error| write_error(&self.path, &error))
    }

    pub fn sync(self: &Arc<Self>) -> Result<(), EngineError> {
        let synced = self.handle().and_then(|file| file.sync());
        synced.map_err(|error| write_error(&self.path, &error))
    }

    /// Removes a file that no checkpoint lists. If that fails, the next start removes it.
    pub fn remove(&self) {
        if let Err(error) = fs::remove_file(&self.path) {
            tracing::warn!(%error, file = %self.path.display(), "cannot remove an unused segment");
        }
    }
}
