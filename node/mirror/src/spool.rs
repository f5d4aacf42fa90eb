//! Stores the source's writes in a temporary file during the first copy.
//!
//! A watch that keeps up costs etcd little. A watch that starts far in the past makes it decode the
//! whole backlog repeatedly, and fails after a compaction. The spool avoids that, but the copy does
//! not depend on it: the mirror continues from wherever the spool ends.

use std::fs::File;
use std::io::{self, BufReader, Read as _, Seek as _, Write as _};

use prost::Message as _;
use standby_archive::{Error, Result};
use standby_control::mirror::{HASH_MISMATCH, SOURCE_EXCEEDS_VOLUME};
use standby_etcd::pb::mirrorpb::Revision;
use standby_etcd::state::EtcdState;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::timeout;

use crate::limits::{BATCH_BYTES, BATCH_REVISIONS, CALL_TIMEOUT};
use crate::revisions::Revisions;
use crate::source::Source;
use crate::volume::volume_error;

/// A task that watches the source. It stops when this is dropped.
pub(crate) struct Spool {
    /// The last revision to store.
    until: watch::Sender<i64>,
    task: JoinHandle<Stored>,
}

/// A file of consecutive revisions, each preceded by its size.
struct Stored {
    file: File,
    /// The number of whole revisions. A failed write may have left part of another.
    count: usize,
    /// The last revision that was stored.
    last: i64,
    bytes: u64,
}

impl Spool {
    /// Stores up to `bytes_max` of the revisions after the current one. The runtime needs a worker
    /// thread, because the import blocks the caller's.
    pub async fn start(source: &Source, file: File, bytes_max: u64) -> Result<Self> {
        let mut stored = Stored {
            file,
            count: 0,
            last: source.revision().await?,
            bytes: 0,
        };
        let (until, receiver) = watch::channel(i64::MAX);
        let revisions = Revisions::new(source.clone());
        let task = tokio::spawn(async move {
            if let Err(error) = stored.record(revisions, receiver, bytes_max).await {
                tracing::warn!(%error, "the mirror will copy the revisions after {}", stored.last);
            }
            stored
        });
        Ok(Self { until, task })
    }

    /// Waits until `revision` is stored, or for a timeout. Then applies as many revisions to
    /// `state` as fit in its memory and in `bytes_max`.
    pub async fn apply(
        mut self,
        revision: i64,
        state: &mut EtcdState,
        bytes_max: u64,
    ) -> Result<()> {
        self.until.send_replace(revision);
        let stored = if let Ok(stored) = timeout(CALL_TIMEOUT, &mut self.task).await {
            stored
        } else {
            // Closing the channel stops the task.
            drop(self.until);
            self.task.await
        };
        stored.map_err(volume_error)?.apply(state, bytes_max)
    }
}

impl Stored {
    async fn record(
        &mut self,
        mut revisions: Revisions,
        mut until: watch::Receiver<i64>,
        bytes_max: u64,
    ) -> Result<()> {
        while self.last < *until.borrow_and_update() {
            tokio::select! {
                batch = revisions.after(self.last) => {
                    batch?.iter().try_for_each(|revision| self.append(revision, bytes_max))?;
                }
                changed = until.changed() => if changed.is_err() {
                    break;
                },
            }
        }
        Ok(())
    }

    fn append(&mut self, revision: &Revision, bytes_max: u64) -> Result<()> {
        let mut record = revision.encoded_len().to_le_bytes().to_vec();
        record.extend(revision.encode_to_vec());
        self.bytes += record.len() as u64;
        if self.bytes > bytes_max {
            let message = format!("the volume has space for {bytes_max} bytes of new revisions");
            return Err(Error::new(SOURCE_EXCEEDS_VOLUME, message));
        }
        self.file.write_all(&record).map_err(volume_error)?;
        self.count += 1;
        self.last = revision.revision;
        Ok(())
    }

    /// Applies the stored revisions in batches. Those that the snapshot already had have no effect
    /// (M1).
    fn apply(mut self, state: &mut EtcdState, bytes_max: u64) -> Result<()> {
        self.file.rewind().map_err(volume_error)?;
        let mut file = BufReader::new(self.file);
        let mut total = 0;
        while self.count > 0 && !state.view().memory().is_full() {
            let mut batch = Vec::new();
            let mut bytes = 0;
            while self.count > 0 && bytes < BATCH_BYTES && batch.len() < BATCH_REVISIONS {
                let revision = read(&mut file).map_err(volume_error)?;
                self.count -= 1;
                bytes += revision.encoded_len();
                batch.push(revision);
            }
            total += bytes as u64;
            if total >= bytes_max {
                break;
            }
            let applied = state.apply_revisions(batch).map_err(volume_error)?;
            applied.map_err(|mismatch| Error::new(HASH_MISMATCH, mismatch))?;
        }
        Ok(())
    }
}

fn read(file: &mut BufReader<File>) -> io::Result<Revision> {
    let mut size = [0; size_of::<usize>()];
    file.read_exact(&mut size)?;
    let mut record = vec![0; usize::from_le_bytes(size)];
    file.read_exact(&mut record)?;
    Revision::decode(bytes::Bytes::from(record)).map_err(io::Error::other)
}
