//! The pool of spare segment files, preallocated in the background or recycled from released
//! segments.
//!
//! Overwriting an existing block changes neither the file's size nor its extents, so a sync has no
//! metadata to write. A recycled file keeps its old contents and, in its name, its last segment
//! number. Numbers are never reused, so stale frames cannot be taken for new ones.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use crossbeam_channel::{Receiver, Sender, bounded};

use super::error::LogError;
use super::recovery::LooseFile;
use super::segment::{segment_name, spare_name};
use crate::disk::{Disk, DiskFile};
use crate::limits::{
    SPARE_REQUESTS_MAX, SPARE_WAIT_MS, SPARES_MAX, ZERO_CHUNK_BYTES, ZERO_SYNC_BYTES,
};

type Prepared = (u64, io::Result<Arc<dyn DiskFile>>);

struct Preallocator {
    requests: Option<Sender<u64>>,
    prepared: Receiver<Prepared>,
    busy: bool,
    stop: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

/// Spare files that can become segments.
pub(super) struct SegmentPool {
    disk: Arc<dyn Disk>,
    segment_bytes: u64,
    next_id: u64,
    ready: Vec<LooseFile>,
    preallocator: Option<Preallocator>,
}

impl SegmentPool {
    pub fn new(
        disk: Arc<dyn Disk>,
        segment_bytes: u64,
        next_id: u64,
        preallocate: bool,
    ) -> Result<Self, LogError> {
        let preallocator = if preallocate {
            let preallocator = Preallocator::start(Arc::clone(&disk), segment_bytes);
            Some(preallocator.map_err(LogError::io("start the preallocation thread"))?)
        } else {
            None
        };
        Ok(Self {
            disk,
            segment_bytes,
            next_id,
            ready: Vec::new(),
            preallocator,
        })
    }

    /// Allocates a number that no segment or spare has had.
    pub fn next_id(&mut self) -> u64 {
        let id = self.next_id;
        self.next_id += 1;
        id
    }

    /// Adds a spare found by recovery, or removes it if its size is wrong or the pool is full.
    pub fn adopt(&mut self, spare: LooseFile) -> Result<(), LogError> {
        let size = spare
            .file
            .size()
            .map_err(LogError::io("get a spare file's size"))?;
        if size == self.segment_bytes && self.ready.len() < SPARES_MAX {
            self.ready.push(spare);
            return Ok(());
        }
        self.disk
            .remove(&spare_name(spare.id))
            .map_err(LogError::io("remove a spare file"))
    }

    /// Durably turns an obsolete segment into a spare, or removes it.
    pub fn recycle(&mut self, old: LooseFile) -> Result<(), LogError> {
        let size = old
            .file
            .size()
            .map_err(LogError::io("get a segment's size"))?;
        let name = segment_name(old.id);
        let retired = if size == self.segment_bytes && self.ready.len() < SPARES_MAX {
            let renamed = self.disk.rename(&name, &spare_name(old.id));
            renamed.map(|()| self.ready.push(old))
        } else {
            self.disk.remove(&name)
        };
        match retired {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                tracing::warn!(name, "an obsolete log segment was already deleted");
            }
            retired => retired.map_err(LogError::io("recycle a segment"))?,
        }
        self.disk
            .sync_dir()
            .map_err(LogError::io("sync the log's directory"))
    }

    /// Ensures that `count` spares are available, without modifying the log.
    pub fn reserve(&mut self, count: usize) -> Result<(), LogError> {
        self.collect();
        if count > 0 {
            self.drop_damaged();
        }
        while self.usable() < count {
            let busy = self
                .preallocator
                .as_mut()
                .filter(|preallocator| preallocator.busy);
            let (id, outcome) = if let Some(preallocator) = busy {
                preallocator.wait()?
            } else {
                let id = self.next_id();
                let never = AtomicBool::new(false);
                (
                    id,
                    create_spare(self.disk.as_ref(), id, self.segment_bytes, &never),
                )
            };
            let file = outcome.map_err(|source| self.preallocation_error(source))?;
            self.ready.push(LooseFile { id, file });
        }
        Ok(())
    }

    /// Takes a spare that no reader holds. The caller must have reserved it.
    pub fn take(&mut self) -> LooseFile {
        let at = self
            .ready
            .iter()
            .position(|spare| Arc::strong_count(&spare.file) == 1);
        self.ready
            .remove(at.expect("the caller has reserved a file"))
    }

    /// Starts preallocating a spare in the background if none is available.
    pub fn preallocate(&mut self) {
        self.collect();
        let wanted = self.usable() == 0
            && self
                .preallocator
                .as_ref()
                .is_some_and(|preallocator| !preallocator.busy);
        // A hopeless attempt would fill the disk for a moment, and so fail a write to the state.
        if wanted && !self.disk.lacks(self.segment_bytes) {
            let id = self.next_id();
            if let Some(preallocator) = &mut self.preallocator {
                preallocator.request(id);
            }
        }
    }

    /// Forgets the spares that were deleted or truncated. The next start removes the truncated files.
    fn drop_damaged(&mut self) {
        self.ready.retain(|spare| {
            let name = spare_name(spare.id);
            let is_intact = match self.disk.open(&name).and_then(|file| file.size()) {
                Ok(size) => size == self.segment_bytes,
                Err(error) => error.kind() != io::ErrorKind::NotFound,
            };
            if !is_intact {
                tracing::warn!(name, "a spare log segment was deleted or truncated");
            }
            is_intact
        });
    }

    fn usable(&self) -> usize {
        self.ready
            .iter()
            .filter(|spare| Arc::strong_count(&spare.file) == 1)
            .count()
    }

    /// Collects the files preallocated in the background. A failure is only logged: it recurs, and
    /// is returned, when a file is needed.
    fn collect(&mut self) {
        let Some(preallocator) = &mut self.preallocator else {
            return;
        };
        while let Ok((id, outcome)) = preallocator.prepared.try_recv() {
            preallocator.busy = false;
            match outcome {
                Ok(file) => self.ready.push(LooseFile { id, file }),
                Err(error) => {
                    tracing::warn!(%error, "cannot preallocate the next log segment");
                }
            }
        }
    }

    fn preallocation_error(&self, source: io::Error) -> LogError {
        if matches!(
            source.kind(),
            io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded
        ) {
            return LogError::NoSpace {
                needed_bytes: self.segment_bytes,
            };
        }
        LogError::io("preallocate a segment file")(source)
    }
}

impl Preallocator {
    fn start(disk: Arc<dyn Disk>, segment_bytes: u64) -> io::Result<Self> {
        let (requests, todo) = bounded::<u64>(SPARE_REQUESTS_MAX);
        let (done, prepared) = bounded(SPARE_REQUESTS_MAX);
        let stop = Arc::new(AtomicBool::new(false));
        let stopped = Arc::clone(&stop);
        let thread = thread::Builder::new()
            .name("log-prealloc".to_owned())
            .spawn(move || {
                for id in todo {
                    let outcome = create_spare(disk.as_ref(), id, segment_bytes, &stopped);
                    if done.send((id, outcome)).is_err() {
                        return;
                    }
                }
            })?;
        Ok(Self {
            requests: Some(requests),
            prepared,
            busy: false,
            stop,
            thread: Some(thread),
        })
    }

    fn request(&mut self, id: u64) {
        let sent = self
            .requests
            .as_ref()
            .is_some_and(|requests| requests.try_send(id).is_ok());
        self.busy = sent;
    }

    fn wait(&mut self) -> Result<Prepared, LogError> {
        let outcome = self
            .prepared
            .recv_timeout(Duration::from_millis(SPARE_WAIT_MS));
        self.busy = false;
        outcome.map_err(|error| LogError::Io {
            operation: "wait for the next segment file",
            source: io::Error::new(io::ErrorKind::TimedOut, error),
        })
    }
}

impl Drop for Preallocator {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
        self.requests = None;
        // The channel disconnects when the thread exits. Time out, so that a hung disk cannot block
        // shutdown.
        let timeout = Duration::from_millis(SPARE_WAIT_MS);
        let exited = loop {
            match self.prepared.recv_timeout(timeout) {
                Ok(_) => {}
                Err(error) => break error.is_disconnected(),
            }
        };
        if let Some(thread) = self.thread.take().filter(|_| exited) {
            // A panic in the thread was already printed, and loses no data.
            drop(thread.join());
        } else {
            tracing::warn!("the log's preallocation thread is stuck in disk I/O; detaching it");
        }
    }
}

/// Durably creates a spare file filled with zeros. On failure it tries to remove the file;
/// otherwise the next start removes files of the wrong size.
fn create_spare(
    disk: &dyn Disk,
    id: u64,
    segment_bytes: u64,
    stop: &AtomicBool,
) -> io::Result<Arc<dyn DiskFile>> {
    let name = spare_name(id);
    let file = disk.create(&name)?;
    let written = write_zeros(file.as_ref(), segment_bytes, stop).and_then(|()| disk.sync_dir());
    if let Err(error) = written {
        if let Err(error) = disk.remove(&name) {
            tracing::warn!(%error, name, "cannot remove an unfinished segment file");
        }
        return Err(error);
    }
    Ok(file)
}

fn write_zeros(file: &dyn DiskFile, segment_bytes: u64, stop: &AtomicBool) -> io::Result<()> {
    let zeros = vec![0; ZERO_CHUNK_BYTES];
    let mut at = 0;
    let mut synced = 0;
    while at < segment_bytes {
        if stop.load(Ordering::Relaxed) {
            return Err(io::Error::from(io::ErrorKind::Interrupted));
        }
        let left = usize::try_from(segment_bytes - at).unwrap_or(usize::MAX);
        let chunk = &zeros[..left.min(ZERO_CHUNK_BYTES)];
        file.write_at(chunk, at)?;
        at += chunk.len() as u64;
        // Sync in steps, so that the log's own syncs never queue behind a whole file.
        if at - synced >= ZERO_SYNC_BYTES {
            file.sync()?;
            synced = at;
        }
    }
    file.sync()
}
