//! The parts of [`Shared`](super::Shared). Each is written by the thread that its comment names,
//! unless a field names another writer.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};

use parking_lot::Mutex;
use standby_core::{Epoch, Index};
use standby_interface::DeclaredUsers;
use standby_store::disk::Inodes;
use standby_store::limits::FRAME_PAYLOAD_MAX_BYTES;
use standby_store::volume::LEVEL_MIN;
use tokio::sync::{Notify, Semaphore, watch};

use super::signals::{LogBacklog, LogSpace, Stopwatch};
use crate::limits::READS_IN_FLIGHT_MAX;
use crate::replication::Capabilities;
use crate::replication::ordered::OrderedQueue;

/// What is set before any thread starts, and never changes.
#[derive(Debug)]
pub struct Setup {
    /// A path on the disk that holds the log and the state.
    pub disk: Option<PathBuf>,
    /// What this build supports.
    pub capabilities: Capabilities,
    /// The largest payload that the log takes. Small segments lower it.
    pub payload_max_bytes: usize,
    /// The state's mark at the end of the restore that filled the volume, if one has recorded it.
    pub restored_mark: Option<u64>,
}

impl Default for Setup {
    fn default() -> Self {
        Self {
            disk: None,
            capabilities: Capabilities::own(),
            payload_max_bytes: FRAME_PAYLOAD_MAX_BYTES,
            restored_mark: None,
        }
    }
}

/// Written by the driver.
#[derive(Debug, Default)]
pub(super) struct DriverShared {
    /// When the read lease expires, on the process clock (V5).
    pub lease_until: AtomicU64,
    pub commit: AtomicU64,
    pub commit_raised: Notify,
}

/// Written by the log thread.
#[derive(Debug)]
pub struct LogShared {
    /// The format level that is durable on the volume.
    pub(super) level: watch::Sender<u32>,
    /// The log is waiting for disk space to write entries that it already accepted.
    pub awaits_space: AtomicBool,
    /// Times the current job.
    pub syncing: Stopwatch,
    /// This run has durably installed a snapshot.
    pub snapshot_installed: AtomicBool,
    /// Entries waiting for the disk. The driver adds them.
    pub backlog: LogBacklog,
    /// The space that the log holds. The state says when it wants that space.
    pub space: Arc<LogSpace>,
}

impl Default for LogShared {
    fn default() -> Self {
        Self {
            level: watch::Sender::new(LEVEL_MIN),
            awaits_space: AtomicBool::default(),
            syncing: Stopwatch::default(),
            snapshot_installed: AtomicBool::default(),
            backlog: LogBacklog::default(),
            space: Arc::default(),
        }
    }
}

/// Written by the apply thread.
#[derive(Debug, Default)]
pub struct StateShared {
    pub(super) applied: watch::Sender<Index>,
    /// etcd's revision, or ZEO's last transaction ID. It is set before `applied`.
    pub mark: AtomicU64,
    /// The state is durable up to this index.
    pub(super) checkpoint: AtomicU64,
    /// The size of the entries applied since the process started.
    pub applied_bytes: AtomicU64,
    /// Times the current batch.
    pub applying: Stopwatch,
    /// The state's size on disk at the start or the last checkpoint.
    pub disk_bytes: AtomicU64,
    /// The state lacks old revisions that a fast recovery skipped.
    pub has_holes: AtomicBool,
    /// The number of parts that the state lacks, because a snapshot's source had lost them.
    pub losses: AtomicU64,
    /// Followers send cursors, so a repeated snapshot carries only what they lack.
    pub resyncs_resume: AtomicBool,
    /// Snapshot chunks waiting to be applied. The connection that receives them adds them.
    pub restore_backlog: LogBacklog,
    /// The current restore's connection has closed. The driver sets this, and the apply thread
    /// clears it.
    pub restore_interrupted: AtomicBool,
}

/// Written by the disk watch, at each poll.
#[derive(Debug)]
pub struct DiskShared {
    /// The disk is too full for writes. The log thread also sets this when a write finds no space.
    pub is_full: AtomicBool,
    /// `u64::MAX` before the first poll.
    pub free_bytes: AtomicU64,
    /// `u64::MAX` before the first poll.
    pub total_bytes: AtomicU64,
    /// The disk's inodes.
    pub inodes: Mutex<Inodes>,
    /// The disk space of ZEO's blobs, once it has been measured.
    pub blob_bytes: Mutex<Option<u64>>,
}

impl Default for DiskShared {
    fn default() -> Self {
        Self {
            is_full: AtomicBool::default(),
            free_bytes: AtomicU64::new(u64::MAX),
            total_bytes: AtomicU64::new(u64::MAX),
            inodes: Mutex::default(),
            blob_bytes: Mutex::default(),
        }
    }
}

/// Bounds the reads that wait for proof of primacy.
#[derive(Debug)]
pub struct ReadPlaces(pub Semaphore);

impl Default for ReadPlaces {
    fn default() -> Self {
        Self(Semaphore::new(READS_IN_FLIGHT_MAX))
    }
}

/// Written by the tasks that handle clients' requests.
#[derive(Debug, Default)]
pub struct ClientsShared {
    /// Number of commands in flight.
    pub waiting: AtomicUsize,
    /// Total size of the commands in flight.
    pub waiting_bytes: AtomicUsize,
    /// The places of the reads that wait for proof of primacy.
    pub reads: ReadPlaces,
    /// Until this time, in microseconds, a primary applies forwarded commands without a delay.
    pub applies_eagerly_until: AtomicU64,
    /// A switchover request: the epoch in which it was made, and the target.
    pub wants_switchover: Mutex<Option<(Epoch, String)>>,
    /// Ordered commands on their way to the log. The driver takes them.
    pub(in crate::replication) ordered: OrderedQueue,
}

impl ClientsShared {
    /// Number of commands and reads that wait for replication.
    pub fn waiting_requests(&self) -> usize {
        let reads = READS_IN_FLIGHT_MAX - self.reads.0.available_permits();
        self.waiting.load(Ordering::Relaxed) + reads
    }
}

/// Written by the operator's sessions.
#[derive(Debug, Default)]
pub struct ControlShared {
    /// When the leading operator's last command arrived, on the process clock.
    pub(super) last_operator_contact: AtomicU64,
    /// The declared users. The interface adds whether they are in effect.
    pub users: DeclaredUsers,
}

/// Written by the connections to other nodes.
#[derive(Debug, Default)]
pub struct PeersShared {
    /// Bytes received from the primary, including partial messages.
    pub from_primary_bytes: AtomicU64,
    /// Runs since the last warning about a connection.
    pub warning: Stopwatch,
}

/// Written by the task that starts and stops the node.
#[derive(Debug, Default)]
pub struct ProcessShared {
    /// The client ports are served.
    pub serves_clients: AtomicBool,
    /// The primary is terminating and waiting for a switchover.
    pub terminating: AtomicBool,
}
