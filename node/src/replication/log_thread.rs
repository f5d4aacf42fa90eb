//! The thread that owns the commit log and the stored view. No other thread writes or syncs them.
//!
//! Jobs run in order, and consecutive appends share one sync (group commit). Any error is fatal.

use std::time::Duration;

use crossbeam_channel::Sender;
use standby_core::replica::Input;
use standby_core::{Entry, Index, Position};
use standby_store::engine::{EngineError, FjallEngine};
use standby_store::log::{LogError, LogWriter};
use standby_store::volume::{
    Committed, FeedSettings, PeerAddress, StoredView, Volume, VolumeError,
};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use tokio::sync::mpsc::UnboundedSender;

use super::{Command, Jobs, Notification, Shared, exit_fatally, fatal};
use crate::disk_watch::is_disk_full;
use crate::limits::{
    DISK_CHECK_MS, DISK_SPACE_TIMEOUT_MS, LAG_FREE_BYTES, LAG_FREE_MIN_DIVISOR, LAG_LOG_MAX_BYTES,
    LAG_SMALL_LOG_DIVISOR, LOG_MARK_AFTER_MS, RELEASE_STEP_BYTES,
};
use crate::state::quarantine::Quarantine;

/// A job for the log thread.
#[derive(Debug)]
pub enum LogJob {
    /// Append, and notify the driver when durable.
    Append(Vec<Entry>),
    /// Truncate after this index, and notify the driver when durable.
    Truncate(Index),
    /// Reset the log to follow a snapshot at this position, and notify the driver when durable.
    Reset(Position),
    /// Store a view with its addresses, and notify the driver when durable.
    StoreView(StoredView),
    /// Store new addresses with whichever view is stored at that time.
    StoreAddresses {
        /// The peers' addresses.
        peers: Vec<PeerAddress>,
        /// The URL of the read-write Service.
        client_url: String,
    },
    /// Store a format level, if it is higher than the stored one. Without a view, it is stored with
    /// the first view.
    RaiseLevel(u32),
    /// Store the feed's settings.
    StoreFeed(Option<FeedSettings>),
    /// Record that the log holds only committed entries from now on (V12).
    MarkCommittedOnly,
    /// Release the log segments that are no longer needed.
    Release {
        /// The state's durable index.
        checkpoint: Index,
        /// The lowest durable index among the connected followers and subscribers.
        peers: Index,
        /// Bytes of log to retain regardless, for returning nodes.
        retain_bytes: u64,
    },
    /// Discard the volume ID, the log and the state, because the volume lost acknowledged writes
    /// (V11). Exits the process.
    Discard,
    /// Record the log's durable index on disk, then signal the sender.
    Close(Sender<()>),
}

/// The log thread's state.
pub struct LogThread {
    /// The log.
    pub log: LogWriter,
    /// The volume.
    pub volume: Volume,
    /// The stored view; `None` before the first.
    pub stored: Option<StoredView>,
    /// The job queue.
    pub jobs: Jobs<LogJob>,
    /// The driver's inbox, for completions.
    pub driver: UnboundedSender<Command>,
    /// State shared between threads.
    pub shared: Arc<Shared>,
}

impl LogThread {
    /// Runs until the driver stops.
    pub fn run(mut self) {
        let quiet = Duration::from_millis(LOG_MARK_AFTER_MS);
        while let Ok(next) = self.jobs.next_within(quiet) {
            self.shared.log.syncing.start();
            match next {
                Some(job) => self.take(job),
                None => self.mark(),
            }
            self.shared.log.syncing.stop();
        }
    }

    /// Runs a job. An append is batched with the appends queued directly behind it.
    pub(crate) fn take(&mut self, job: LogJob) {
        let mut next = Some(job);
        while let Some(job) = next.take() {
            match job {
                LogJob::Append(entries) => next = self.append(entries),
                other => self.run_job(other),
            }
        }
    }

    fn append(&mut self, first: Vec<Entry>) -> Option<LogJob> {
        let mut bytes = 0;
        let mut following = None;
        let mut entries = Some(first);
        while let Some(batch) = entries.take() {
            bytes += bytes_of(&batch);
            self.retry_while_disk_full("appending to the log", |log| log.append(&batch));
            match self.jobs.take() {
                Some(LogJob::Append(more)) => entries = Some(more),
                other => following = other,
            }
        }
        self.sync();
        self.shared.log.backlog.shrink(bytes);
        following
    }

    fn sync(&mut self) {
        let timer = self.shared.meters.log_sync.start_timer();
        self.log
            .sync()
            .unwrap_or_else(|error| fatal("syncing the log", &error));
        timer.observe_duration();
        self.notify(Input::Durable(self.log.last()));
    }

    /// Runs a log operation that may need a new segment, retrying while the disk is full. A failed
    /// attempt leaves the log unchanged. The node reports a full disk meanwhile, so a primary's
    /// stall is visible and a standby can be replaced. Exiting would only hide the cause.
    fn retry_while_disk_full(
        &mut self,
        doing: &'static str,
        mut act: impl FnMut(&mut LogWriter) -> Result<(), LogError>,
    ) {
        let mut waited_ms = 0;
        loop {
            match act(&mut self.log) {
                Ok(()) => break,
                Err(LogError::NoSpace { .. }) if self.free_up_space() => {}
                Err(error @ LogError::NoSpace { .. }) if waited_ms < DISK_SPACE_TIMEOUT_MS => {
                    if waited_ms == 0 {
                        self.begin_waiting(doing, &error);
                        // Syncing the earlier entries needs no space.
                        self.sync();
                    }
                    std::thread::sleep(Duration::from_millis(DISK_CHECK_MS));
                    waited_ms += DISK_CHECK_MS;
                }
                Err(error) => fatal(doing, &error),
            }
        }
        self.end_waiting(doing, waited_ms);
    }

    /// Writes one of the volume's files, retrying while the disk is full.
    fn write_file(
        &mut self,
        doing: &'static str,
        write: impl Fn(&mut Volume) -> Result<(), VolumeError>,
    ) {
        let mut waited_ms = 0;
        while let Err(error) = write(&mut self.volume) {
            if !is_disk_full(&error) || waited_ms >= DISK_SPACE_TIMEOUT_MS {
                fatal(doing, &error);
            }
            if waited_ms == 0 {
                self.begin_waiting(doing, &error);
            }
            std::thread::sleep(Duration::from_millis(DISK_CHECK_MS));
            waited_ms += DISK_CHECK_MS;
        }
        self.end_waiting(doing, waited_ms);
    }

    /// Writes the file that holds the view and addresses.
    fn write_state(&mut self, doing: &'static str, stored: &StoredView) {
        self.write_file(doing, |volume| volume.store_view(stored));
        let level = self.volume.level();
        if level > self.shared.level() {
            tracing::info!(format_level = level, "raised the format level");
            self.shared.set_level(level);
            self.report_now();
        }
    }

    fn begin_waiting(&self, doing: &'static str, error: &dyn std::error::Error) {
        tracing::error!(doing, %error, "the log is waiting for disk space");
        let shared = &self.shared;
        shared.log.awaits_space.store(true, Ordering::Relaxed);
        shared.disk.is_full.store(true, Ordering::Relaxed);
        self.report_now();
    }

    fn report_now(&self) {
        // The driver stops only when the process exits.
        let _ = self
            .driver
            .send(Command::Notification(Notification::ReportNow));
    }

    fn end_waiting(&self, doing: &'static str, waited_ms: u64) {
        if waited_ms > 0 {
            tracing::info!(doing, waited_ms, "the log has disk space again");
            self.shared.log.awaits_space.store(false, Ordering::Relaxed);
        }
    }

    /// Records the log's durable index on disk. Damage is ignored here: recovery has reported it,
    /// and the node is waiting for the primary's decision.
    fn mark(&mut self) {
        self.mirror_view();
        match self.log.mark() {
            Ok(()) | Err(LogError::Damaged(_)) => {}
            Err(error) => fatal("marking the log", &error),
        }
    }

    /// Writes the second copy of the view, which is off the critical path.
    fn mirror_view(&mut self) {
        let settled = self.volume.mirror_view();
        settled.unwrap_or_else(|error| fatal("storing the second copy of the view", &error));
    }

    fn run_job(&mut self, job: LogJob) {
        match job {
            LogJob::Append(_) => unreachable!("appends are batched separately"),
            LogJob::Truncate(index) => {
                self.retry_while_disk_full("truncating the log", |log| log.truncate_after(index));
                self.notify(Input::Durable(self.log.last()));
            }
            LogJob::Reset(position) => {
                self.retry_while_disk_full("resetting the log", |log| log.reset(position));
                self.update_rebuildable();
                self.shared
                    .log
                    .snapshot_installed
                    .store(true, Ordering::Relaxed);
                self.notify(Input::SnapshotInstalled(position));
            }
            LogJob::StoreView(stored) => self.store_view(stored),
            LogJob::StoreAddresses { peers, client_url } => {
                // Use the view on disk, not the sender's: a later one may have been stored since
                // this job was queued (V2).
                if let Some(mut stored) = self.stored.take() {
                    (stored.peers, stored.client_url) = (peers, client_url);
                    self.write_state("storing addresses", &stored);
                    self.stored = Some(stored);
                }
            }
            LogJob::RaiseLevel(level) => self.raise_level(level),
            LogJob::StoreFeed(settings) => self
                .write_file("storing the feed's settings", |volume| {
                    volume.update_feed(|feed| feed.settings.clone_from(&settings))
                }),
            LogJob::MarkCommittedOnly => self
                .write_file("marking the log as committed", |volume| {
                    volume.update_feed(|feed| feed.committed = Some(Committed::All))
                }),
            LogJob::Release {
                checkpoint,
                peers,
                retain_bytes,
            } => {
                self.release(checkpoint, peers, retain_bytes);
            }
            LogJob::Discard => self.discard(),
            LogJob::Close(done) => {
                self.mark();
                // The caller may have timed out.
                let _ = done.send(());
            }
        }
    }

    fn store_view(&mut self, stored: StoredView) {
        let epoch = stored.view.epoch;
        let before = self.stored.as_ref().map(|stored| stored.view.epoch);
        assert!(
            before < Some(epoch),
            "the stored epoch only increases (V2): {before:?}, then {epoch}"
        );
        self.write_state("storing the view", &stored);
        self.stored = Some(stored);
        self.notify(Input::ViewStored(epoch));
    }

    fn raise_level(&mut self, level: u32) {
        if level <= self.shared.level() {
            return;
        }
        self.volume.raise_level(level);
        if let Some(stored) = self.stored.clone() {
            self.write_state("storing the format level", &stored);
        }
    }

    /// Releases the log up to the checkpoint, and returns whether that freed anything. Nodes that
    /// needed those entries resync from a snapshot. Retried while the log waits for space, because
    /// checkpoints continue.
    fn free_up_space(&mut self) -> bool {
        self.release_excess(self.shared.checkpoint(), 0)
    }

    fn release(&mut self, checkpoint: Index, peers: Index, retain_bytes: u64) {
        self.mirror_view();
        // Retain nothing for returning nodes while the disk is full or the state needs space.
        let needs_space = self.shared.needs_space();
        let keep_bytes = if needs_space { 0 } else { retain_bytes };
        let log_bytes = self.log.disk_bytes();
        self.shared.log.space.hold(log_bytes);
        if log_bytes <= keep_bytes {
            return;
        }
        // Make lagging followers resync only as a last resort. A resync also needs the entries
        // written meanwhile, and needs another snapshot if they are released.
        let free = self.shared.disk.free_bytes.load(Ordering::Relaxed);
        let total = self.shared.disk.total_bytes.load(Ordering::Relaxed);
        let min_free = (total / 4)
            .min(LAG_FREE_BYTES)
            .max(total / LAG_FREE_MIN_DIVISOR);
        // A follower that is resyncing would have to start over, unless it can resume.
        let starts_over =
            peers == Index(0) && !self.shared.state.resyncs_resume.load(Ordering::Relaxed);
        let has_space = free > min_free && (starts_over || log_bytes <= LAG_LOG_MAX_BYTES);
        let is_small = log_bytes
            <= retain_bytes
                .saturating_mul(2)
                .max(total / LAG_SMALL_LOG_DIVISOR);
        let lag_allowed = !needs_space && (has_space || is_small);
        let through = if lag_allowed {
            checkpoint.min(peers)
        } else {
            checkpoint
        };
        // Limit the step size, because writes wait while segments are removed.
        let after_one_step = log_bytes.saturating_sub(RELEASE_STEP_BYTES);
        let keep_bytes = if needs_space {
            0
        } else {
            keep_bytes.max(after_one_step)
        };
        self.release_excess(through, keep_bytes);
    }

    /// Returns whether anything was released.
    fn release_excess(&mut self, index: Index, keep_bytes: u64) -> bool {
        let before = self.log.base();
        match self.log.release_excess(index, keep_bytes) {
            Ok(()) | Err(LogError::Damaged(_)) => {}
            Err(error) => fatal("releasing the log", &error),
        }
        let base = self.log.base();
        if base != before {
            self.update_rebuildable();
            self.notify(Input::Released(base.index));
        }
        base != before
    }

    fn update_rebuildable(&self) {
        self.shared.rebuildable.set_from_log(self.log.is_complete());
    }

    fn discard(&mut self) -> ! {
        let renewed = self.volume.renew_identity();
        let volume = renewed.unwrap_or_else(|error| fatal("renewing the volume ID", &error));
        // Remove the state too, or it would become the base of the new log. The engine is still
        // open and may fail as a result. Whichever thread exits the process, the next start finds
        // no state.
        let removed = self.remove_state();
        removed.unwrap_or_else(|error| fatal("discarding the state", &error));
        let reset = self.log.reset(Position::START);
        reset.unwrap_or_else(|error| fatal("discarding the log", &error));
        tracing::warn!(%volume, "discarded the volume's data and assigned a new volume ID (V11)");
        exit_fatally(
            "the volume lost acknowledged writes",
            "its data was discarded; the process restarts as a new, empty node",
        )
    }

    /// Quarantines the state, unless it is empty or the next start needs its space.
    fn remove_state(&self) -> Result<(), EngineError> {
        let applied = self.shared.applied();
        if applied == Index(0) || self.shared.disk.is_full.load(Ordering::Relaxed) {
            return FjallEngine::destroy(&self.volume.engine_dir());
        }
        let quarantine = Quarantine::of(&self.volume);
        if quarantine.take_state()? {
            quarantine.record_extent(applied);
        }
        Ok(())
    }

    fn notify(&self, input: Input) {
        // The driver stops only when the process exits.
        let _ = self.driver.send(Command::Input(input));
    }
}

/// The size of `entries` for backlog accounting.
pub fn bytes_of(entries: &[Entry]) -> u64 {
    entries
        .iter()
        .map(|entry| entry.payload.len() as u64 + 64)
        .sum()
}

#[cfg(test)]
mod tests;
