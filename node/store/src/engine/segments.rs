//! Stores records in append-only segment files, and reclaims their space one segment at a time.
//!
//! The model:
//! - A record is a pair whose key is below the hot keys. Records mostly arrive in ascending order, and
//!   are appended to the one unsealed segment. A record below that segment's last one starts the next
//!   segment, so segments may overlap. A key is live in at most one of them.
//! - Memory holds each segment's keys and offsets, and a bit for each dead record. A read is one `pread`.
//! - Only a checkpoint changes what a start finds. It syncs the segments, and then writes one batch to
//!   the fjall store: the list of segments with their lengths and dead bits, and the changed hot keys.
//!   A start truncates or removes whatever that list does not cover.
//! - A collection copies live records to a new segment. It removes the old files only after a
//!   checkpoint, which includes every deletion up to then. So no crash keeps a put and loses its deletion.
//! - After a failed write or sync, the files' contents are unknown, and all later writes fail.

mod append;
mod checkpoint;
mod choose;
mod collect;
mod file;
mod format;
mod index;
mod key;
mod list;
mod read;
mod recovery;
mod retired;
mod salvage;
mod scrub;
mod shared;
mod snapshot;
mod state;

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread::{self, JoinHandle};
use std::time::Duration;

use self::shared::Shared;
use super::error::{EngineError, io_error};
use crate::limits::{COLLECT_POLL_MS, COLLECT_RETRY_MS};

pub(super) use self::file::DIRECTORY;
pub(super) use self::format::LIST_KEY;
pub(super) use self::salvage::SalvagedSegments;
pub(super) use self::snapshot::Snapshot;
#[cfg(feature = "memory-engine")]
pub(super) use self::{format::HEADER_BYTES, key::KEY_BYTES};

/// An open database of segments, with the thread that checkpoints and collects it.
pub(super) struct Segments {
    shared: Arc<Shared>,
    thread: Option<JoinHandle<()>>,
}

impl std::ops::Deref for Segments {
    type Target = Shared;

    fn deref(&self) -> &Shared {
        &self.shared
    }
}

impl Segments {
    fn start(shared: Shared) -> Result<Self, EngineError> {
        let shared = Arc::new(shared);
        let background = Arc::clone(&shared);
        let thread = thread::Builder::new().name("segments".into());
        let thread = thread
            .spawn(move || maintain(&background))
            .map_err(io_error)?;
        shared.thread.get_or_init(|| thread.thread().clone());
        Ok(Self {
            shared,
            thread: Some(thread),
        })
    }

    /// Stops checkpointing and collecting in the background.
    fn stop(&mut self) {
        if let Some(thread) = self.thread.take() {
            self.is_stopped.store(true, Ordering::Relaxed);
            thread.thread().unpark();
            // A panic has been reported already.
            let _ = thread.join();
            self.is_stopped.store(false, Ordering::Relaxed);
        }
    }
}

impl Drop for Segments {
    /// Takes a last checkpoint, so that a clean shutdown loses no write.
    fn drop(&mut self) {
        self.stop();
        if !self.store.is_removed()
            && let Err(error) = self.checkpoint()
        {
            tracing::warn!(%error, "cannot store the latest changes; they will be replayed from the log");
        }
    }
}

/// The background thread's loop.
fn maintain(shared: &Shared) {
    while !shared.is_stopped.load(Ordering::Relaxed) {
        let checkpointed = shared.checkpoint_if_due();
        let pause_ms = match checkpointed.and_then(|()| shared.collect_if_due()) {
            // There may be more to collect.
            Ok(true) => continue,
            Ok(false) => COLLECT_POLL_MS,
            Err(error) => {
                tracing::warn!(%error, "cannot checkpoint or collect the segments");
                shared.report_damage(&error);
                COLLECT_RETRY_MS
            }
        };
        thread::park_timeout(Duration::from_millis(pause_ms));
    }
}

#[cfg(test)]
mod tests;
