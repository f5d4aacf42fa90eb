//! State that the node's threads publish to each other without messages.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, AtomicUsize, Ordering};
use std::time::Instant;

use parking_lot::Mutex;
use standby_core::{Epoch, Index, Micros};
use standby_interface::{Conversion, ZeoStatus};
use standby_store::disk::Inodes;
use standby_store::limits::FRAME_PAYLOAD_MAX_BYTES;
use standby_store::volume::FIRST_LEVEL;
use tokio::sync::{Notify, watch};

use super::ordered::OrderedQueue;
use super::{Capabilities, FeedShared, ScrubShared};
use crate::metrics::meters::Meters;
use crate::pressure::Pressure;

/// Lets the state reclaim the disk space of the log retained for returning nodes, which can resync
/// from a snapshot instead.
#[derive(Debug)]
pub struct LogSpace {
    wanted: AtomicBool,
    /// The log's total size; `u64::MAX` until known.
    held_bytes: AtomicU64,
}

impl Default for LogSpace {
    fn default() -> Self {
        Self {
            wanted: AtomicBool::new(false),
            held_bytes: AtomicU64::new(u64::MAX),
        }
    }
}

impl LogSpace {
    /// Whether the log should release its retained space.
    #[must_use]
    pub fn is_wanted(&self) -> bool {
        self.wanted.load(Ordering::Relaxed)
    }

    /// Sets whether the state needs the space.
    pub fn want(&self, wanted: bool) {
        self.wanted.store(wanted, Ordering::Relaxed);
    }

    /// Records the log's size.
    pub fn hold(&self, bytes: u64) {
        self.held_bytes.store(bytes, Ordering::Relaxed);
    }

    /// Whether the log could release `bytes`.
    #[must_use]
    pub fn has(&self, bytes: u64) -> bool {
        self.held_bytes.load(Ordering::Relaxed) >= bytes
    }
}

/// The sources from which a lost state could currently be rebuilt.
#[derive(Debug, Default)]
pub struct Rebuildable {
    from_log: AtomicBool,
    from_peer: AtomicBool,
}

impl Rebuildable {
    /// Records whether the log reaches back to the first entry.
    pub fn set_from_log(&self, complete: bool) {
        self.from_log.store(complete, Ordering::Relaxed);
    }

    /// Records whether another node in the view's complete set is reachable.
    pub fn set_from_peer(&self, reachable: bool) {
        self.from_peer.store(reachable, Ordering::Relaxed);
    }

    /// Whether any source is available.
    #[must_use]
    pub fn holds(&self) -> bool {
        self.from_log.load(Ordering::Relaxed) || self.from_peer.load(Ordering::Relaxed)
    }
}

/// State shared between the node's threads.
#[derive(Debug)]
pub struct Shared {
    /// When the read lease expires, on the process clock (V5).
    lease_until: AtomicU64,
    commit: AtomicU64,
    commit_raised: Notify,
    applied: watch::Sender<Index>,
    /// The state is durable up to this index.
    checkpoint: AtomicU64,
    /// Bytes received from the primary, including partial messages.
    pub from_primary_bytes: AtomicU64,
    /// Until this time, in microseconds, a primary applies forwarded commands without a delay.
    pub applies_eagerly_until: AtomicU64,
    /// When the leading operator's last command arrived, on the process clock.
    last_operator_contact: AtomicU64,
    /// Number of client requests in flight.
    pub waiting: AtomicUsize,
    /// Total size of the client requests in flight.
    pub waiting_bytes: AtomicUsize,
    /// The disk is too full for writes.
    pub disk_full: AtomicBool,
    /// The log is waiting for disk space to write entries that it already accepted.
    pub log_awaits_space: AtomicBool,
    /// See [`LogSpace`].
    pub log_space: Arc<LogSpace>,
    /// See [`Rebuildable`].
    pub rebuildable: Arc<Rebuildable>,
    /// The state has reached its quota. Writes are refused until keys are deleted and compacted.
    pub quota_reached: AtomicBool,
    /// How much of a quota that follows the disk's size the state takes.
    pub quota_used_percent: AtomicU32,
    /// The memory limit and its use.
    pub memory: super::memory::MemoryUse,
    /// A path on the disk that holds the log and the state.
    pub disk: Option<PathBuf>,
    /// Free bytes on the disk at the last poll.
    pub disk_free: AtomicU64,
    /// Total bytes on the disk at the last poll.
    pub disk_total: AtomicU64,
    /// The state's size on disk at the start or the last checkpoint.
    pub state_disk_bytes: AtomicU64,
    /// The disk space of ZEO's blobs, once it has been measured.
    pub blob_bytes: Mutex<Option<u64>>,
    /// The disk's inodes at the last poll.
    pub inodes: Mutex<Inodes>,
    /// What a ZEO server last published.
    pub zeo: Mutex<Option<ZeoStatus>>,
    /// The primary is terminating and waiting for a switchover.
    pub terminating: AtomicBool,
    /// A client's switchover request: the epoch in which it was made, and the target.
    pub wants_switchover: Mutex<Option<(Epoch, String)>>,
    /// Entries waiting for the disk.
    pub backlog: LogBacklog,
    /// Snapshot chunks waiting for the state machine.
    pub restore_backlog: LogBacklog,
    /// Times the state machine's current batch.
    pub applying: Stopwatch,
    /// Times the log thread's current job.
    pub syncing: Stopwatch,
    /// What the kernel counts about the CPU and the peer connections.
    pub pressure: Pressure,
    /// Prometheus counters and histograms.
    pub meters: Meters,
    /// Ordered commands on their way to the log.
    pub(super) ordered: OrderedQueue,
    /// What this build supports.
    pub capabilities: Capabilities,
    /// The format level that is durable on the volume.
    level: watch::Sender<u32>,
    /// The format level that each waiting client call needs.
    pub(super) wanted_levels: Mutex<Vec<u32>>,
    /// Whether it is this node's turn to convert its state.
    pub may_convert: AtomicBool,
    /// The progress of the state's conversion.
    pub conversion: Mutex<Conversion>,
    /// The node has no operator and no peers.
    pub standalone: bool,
    /// The largest payload that the log takes. Small segments lower it.
    pub payload_max_bytes: usize,
    /// The state lacks old revisions that a fast recovery skipped.
    pub has_holes: AtomicBool,
    /// The number of parts that the state lacks, because a snapshot's source had lost them.
    pub losses: AtomicU64,
    /// The current restore's connection has closed.
    pub restore_interrupted: AtomicBool,
    /// This run has durably installed a snapshot.
    pub snapshot_installed: AtomicBool,
    /// Followers send cursors, so a repeated snapshot carries only what they lack.
    pub resyncs_resume: AtomicBool,
    /// Runs since the last warning about a peer connection.
    pub peer_warning: Stopwatch,
    /// The size of the entries applied since the process started.
    pub applied_bytes: AtomicU64,
    /// The client ports are served.
    pub serves_clients: AtomicBool,
    /// The port that forwards requests is served.
    pub forwards: AtomicBool,
    /// The feed's state.
    pub feed: FeedShared,
    /// The scrub's state.
    pub scrub: Arc<ScrubShared>,
}

impl Shared {
    /// The initial values for a node whose state is applied up to `applied`.
    #[must_use]
    pub fn new(applied: Index) -> Self {
        Self {
            lease_until: AtomicU64::new(0),
            commit: AtomicU64::new(applied.0),
            commit_raised: Notify::new(),
            applied: watch::Sender::new(applied),
            checkpoint: AtomicU64::new(0),
            from_primary_bytes: AtomicU64::new(0),
            applies_eagerly_until: AtomicU64::new(0),
            last_operator_contact: AtomicU64::new(0),
            waiting: AtomicUsize::new(0),
            waiting_bytes: AtomicUsize::new(0),
            disk_full: AtomicBool::new(false),
            log_awaits_space: AtomicBool::new(false),
            log_space: Arc::default(),
            rebuildable: Arc::default(),
            quota_reached: AtomicBool::new(false),
            quota_used_percent: AtomicU32::new(0),
            memory: super::memory::MemoryUse::default(),
            disk: None,
            disk_free: AtomicU64::new(u64::MAX),
            disk_total: AtomicU64::new(u64::MAX),
            state_disk_bytes: AtomicU64::new(0),
            blob_bytes: Mutex::default(),
            inodes: Mutex::default(),
            zeo: Mutex::default(),
            terminating: AtomicBool::new(false),
            wants_switchover: Mutex::new(None),
            backlog: LogBacklog::default(),
            restore_backlog: LogBacklog::default(),
            applying: Stopwatch::default(),
            syncing: Stopwatch::default(),
            pressure: Pressure::default(),
            meters: Meters::default(),
            ordered: OrderedQueue::default(),
            capabilities: Capabilities::own(),
            level: watch::Sender::new(FIRST_LEVEL),
            wanted_levels: Mutex::default(),
            may_convert: AtomicBool::new(false),
            conversion: Mutex::default(),
            standalone: false,
            payload_max_bytes: FRAME_PAYLOAD_MAX_BYTES,
            has_holes: AtomicBool::new(false),
            losses: AtomicU64::new(0),
            restore_interrupted: AtomicBool::new(false),
            snapshot_installed: AtomicBool::new(false),
            resyncs_resume: AtomicBool::new(false),
            peer_warning: Stopwatch::default(),
            applied_bytes: AtomicU64::new(0),
            serves_clients: AtomicBool::new(false),
            forwards: AtomicBool::new(false),
            feed: FeedShared::default(),
            scrub: Arc::default(),
        }
    }

    /// The highest format level at which this node may append.
    #[must_use]
    pub fn level(&self) -> u32 {
        *self.level.borrow()
    }

    /// Publishes a format level once it is durable.
    pub fn set_level(&self, level: u32) {
        self.level.send_replace(level);
    }

    /// Resolves once at least `level` is durable.
    pub async fn level_stored(&self, level: u32) {
        // The sender lives as long as `self`.
        let _ = self.level.subscribe().wait_for(|now| *now >= level).await;
    }

    /// Whether disk space is short, so that the log should retain nothing for returning nodes.
    #[must_use]
    pub fn needs_space(&self) -> bool {
        self.disk_full.load(Ordering::Relaxed) || self.log_space.is_wanted()
    }

    /// Publishes the read lease. Call it after publishing the commit index that the lease relies
    /// on. Once the lease is withdrawn, no new read uses it.
    pub fn set_lease(&self, until: Micros) {
        self.lease_until.store(until.0, Ordering::SeqCst);
    }

    /// Shortens the read lease to `until`. Never extends it, because the matching commit index may
    /// not be published yet.
    pub fn shorten_lease(&self, until: Micros) {
        self.lease_until.fetch_min(until.0, Ordering::SeqCst);
    }

    /// Publishes the commit index, before anything up to it is applied or acknowledged.
    pub fn set_commit(&self, commit: Index) {
        self.commit.store(commit.0, Ordering::SeqCst);
        self.commit_raised.notify_waiters();
    }

    /// Resolves once the commit index is above `index`.
    pub async fn committed_beyond(&self, index: Index) {
        loop {
            let raised = self.commit_raised.notified();
            if self.commit() > index {
                return;
            }
            raised.await;
        }
    }

    /// Whether the node has a state and answers reads of it.
    #[must_use]
    pub fn is_readable(&self) -> bool {
        self.serves_clients.load(Ordering::Relaxed) && self.applied() > Index(0)
    }

    /// Publishes the applied index.
    pub fn set_applied(&self, applied: Index) {
        self.applied.send_replace(applied);
    }

    /// The applied index.
    #[must_use]
    pub fn applied(&self) -> Index {
        *self.applied.borrow()
    }

    /// A receiver for the applied index and its changes.
    #[must_use]
    pub fn watch_applied(&self) -> watch::Receiver<Index> {
        self.applied.subscribe()
    }

    /// Publishes the index up to which the state is durable.
    pub fn set_checkpoint(&self, checkpoint: Index) {
        self.checkpoint.store(checkpoint.0, Ordering::SeqCst);
    }

    /// The index of this run's last checkpoint; zero before the first.
    #[must_use]
    pub fn checkpoint(&self) -> Index {
        Index(self.checkpoint.load(Ordering::SeqCst))
    }

    /// Records that a command from the leading operator arrived.
    pub fn record_operator_contact(&self, now: Micros) {
        self.last_operator_contact.store(now.0, Ordering::Relaxed);
    }

    /// When the leading operator's last command arrived; zero before the first.
    #[must_use]
    pub fn last_operator_contact(&self) -> Micros {
        Micros(self.last_operator_contact.load(Ordering::Relaxed))
    }

    /// The commit index.
    #[must_use]
    pub fn commit(&self) -> Index {
        Index(self.commit.load(Ordering::SeqCst))
    }

    /// The index that a linearizable read starting at `now` must have applied, if the lease holds.
    ///
    /// Everything acknowledged before `now` is covered: the commit index is published before
    /// anything is acknowledged, and read here after `now` was taken.
    #[must_use]
    pub fn leased_read(&self, now: Micros) -> Option<Index> {
        (now.0 < self.lease_until.load(Ordering::SeqCst)).then(|| self.commit())
    }
}

/// Bytes received but not yet processed. A follower stops reading from its primary while the
/// backlog is too large.
#[derive(Debug, Default)]
pub struct LogBacklog {
    bytes: AtomicU64,
    shrunk: Notify,
}

impl LogBacklog {
    /// Adds received bytes.
    pub fn grow(&self, bytes: u64) {
        self.bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    /// Removes processed bytes.
    pub fn shrink(&self, bytes: u64) {
        self.bytes.fetch_sub(bytes, Ordering::Relaxed);
        self.shrunk.notify_waiters();
    }

    /// Whether the backlog is above `limit`.
    pub fn exceeds(&self, limit: u64) -> bool {
        self.bytes.load(Ordering::Relaxed) > limit
    }

    /// Resolves when the backlog is at most `limit`.
    pub async fn below(&self, limit: u64) {
        loop {
            let shrunk = self.shrunk.notified();
            if !self.exceeds(limit) {
                return;
            }
            shrunk.await;
        }
    }
}

/// Lets other threads see how long an operation has been running.
#[derive(Debug)]
pub struct Stopwatch {
    origin: Instant,
    /// The start time in milliseconds from `origin`, plus one; zero when stopped.
    since_ms: AtomicU64,
}

impl Default for Stopwatch {
    fn default() -> Self {
        Self {
            origin: Instant::now(),
            since_ms: AtomicU64::new(0),
        }
    }
}

impl Stopwatch {
    fn now_ms(&self) -> u64 {
        let elapsed = u64::try_from(self.origin.elapsed().as_millis());
        elapsed.unwrap_or(u64::MAX).saturating_add(1)
    }

    /// Marks the start of an operation.
    pub fn start(&self) {
        self.since_ms.store(self.now_ms(), Ordering::Relaxed);
    }

    /// Starts the stopwatch, unless it has been running for less than `limit_ms`. Returns whether
    /// it did.
    pub fn restart_after(&self, limit_ms: u64) -> bool {
        let due = self.since_ms.load(Ordering::Relaxed) == 0 || self.running_ms() >= limit_ms;
        if due {
            self.start();
        }
        due
    }

    /// Marks the end of the operation.
    pub fn stop(&self) {
        self.since_ms.store(0, Ordering::Relaxed);
    }

    /// How long the current operation has been running; zero if there is none.
    #[must_use]
    pub fn running_ms(&self) -> u64 {
        match self.since_ms.load(Ordering::Relaxed) {
            0 => 0,
            since => self.now_ms().saturating_sub(since),
        }
    }
}

#[cfg(test)]
mod tests;
