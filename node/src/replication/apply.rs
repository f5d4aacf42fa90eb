//! The thread that owns the state machine. It applies committed entries, answers the waiting
//! clients, and creates and restores snapshots.
//!
//! It never applies beyond the commit index that it was given (V6). An error that keeps it from
//! applying is fatal.

mod revocable;
mod snapshots;
#[cfg(test)]
mod tests;

use std::iter::Peekable;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};
use std::vec;

use crossbeam_channel::Sender;
use standby_core::{Entry, Index, Position};
use standby_interface::{MachineError, ReplicationError, SnapshotSource, StateMachine};
use standby_store::log::LogReader;
use tokio::runtime::Handle;
use tokio::sync::mpsc::UnboundedSender;
use tokio::sync::oneshot;

pub(crate) use self::snapshots::Snapshots;
use super::pending::Reply;
use super::{Closed, Command, Jobs, LogJob, Notification, PeerLink, Shared, fatal};
use crate::disk_watch::{may_apply, may_checkpoint, refresh_free_space, restart};
use crate::limits::{
    APPLY_BATCH_BYTES, APPLY_BATCH_ENTRIES, APPLY_DELAY_MS, CHECKPOINT_EVERY_BYTES,
    CHECKPOINT_EVERY_MS, CHECKPOINT_MIN_FREE_BYTES, CHECKPOINT_POLL_MS, CLEANUP_POLL_MS,
    CLEANUP_STEP_MS, DISK_AMPLE_BYTES, DISK_CHECK_MS, DISK_SPACE_TIMEOUT_MS, REPLAY_SPACE_WAIT_MS,
    RESPONSE_BATCH_MIN,
};
use crate::state::exit_unwritable;

/// A job for the apply thread.
pub enum ApplyJob<O> {
    /// Apply up to an index, and send the outcomes to the waiting clients.
    Apply {
        /// The commit index.
        through: Index,
        /// The waiting clients, in ascending index order.
        waiters: Vec<(Index, Reply<O>)>,
        /// Whether a client is waiting, in `waiters` or for an ordered command.
        awaited: bool,
    },
    /// Answer reads once everything before this job is applied.
    Reads(Vec<oneshot::Sender<Result<(), ReplicationError>>>),
    /// Open a snapshot for a follower.
    Snapshot(SnapshotRequest),
    /// Send this node's cursor to the primary, which has announced a snapshot.
    SendCursor {
        /// The `attempt` of the announcement.
        attempt: u64,
        /// The connection to the primary.
        link: UnboundedSender<PeerLink>,
    },
    /// Restore a snapshot chunk from the primary. The first chunk starts a new state.
    Restore {
        /// Whether this is the first chunk.
        first: bool,
        /// The chunk's data.
        chunk: bytes::Bytes,
    },
    /// Finish restoring a snapshot that was taken at this position.
    FinishRestore(Position),
    /// Suspend the restore, whose connection closed, or exit if the state cannot.
    SuspendRestore,
    /// Checkpoint the state, then signal the sender.
    Close(Sender<()>),
}

/// A request to open a snapshot.
pub struct SnapshotRequest {
    /// The snapshot must include this index.
    pub at_least: Index,
    /// What the follower already holds; empty if it needs everything.
    pub cursor: bytes::Bytes,
    /// Receives the opened snapshot. Dropped if it cannot be opened.
    pub reply: oneshot::Sender<Box<dyn SnapshotSource>>,
}

/// The clients still waiting, in index order.
type Waiters<O> = Peekable<vec::IntoIter<(Index, Reply<O>)>>;

/// The apply thread's state.
pub struct ApplyThread<M: StateMachine> {
    /// The state machine.
    pub machine: M,
    /// Reads the entries to apply.
    pub log: LogReader,
    /// The log's last entry when the process started.
    pub last_at_start: Position,
    /// The job queue.
    pub jobs: Jobs<ApplyJob<M::Outcome>>,
    /// The driver's inbox.
    pub driver: UnboundedSender<Command>,
    /// The log thread's queue, to reset the log after a restore.
    pub log_jobs: UnboundedSender<LogJob>,
    /// State shared between threads.
    pub shared: Arc<Shared>,
    /// The runtime on which request handlers wait for outcomes.
    pub servers: Handle,
}

/// Committed entries that no client is waiting for, as on a follower. Applying them is delayed
/// briefly to form larger batches.
#[derive(Default)]
struct Deferred {
    through: Index,
    due: Option<Instant>,
}

impl Deferred {
    fn add(&mut self, through: Index) {
        self.through = self.through.max(through);
        let due = Instant::now() + Duration::from_millis(APPLY_DELAY_MS);
        self.due.get_or_insert(due);
    }

    /// Takes the index to apply up to; zero if nothing is deferred.
    fn take(&mut self) -> Index {
        self.due = None;
        std::mem::take(&mut self.through)
    }
}

impl<M: StateMachine> ApplyThread<M> {
    /// Runs until the driver stops.
    pub fn run(mut self) {
        let mut since_checkpoint = 0;
        let in_background = self.machine.background_checkpoint().is_some();
        let every = Duration::from_millis(if in_background {
            CHECKPOINT_POLL_MS
        } else {
            CHECKPOINT_EVERY_MS
        });
        let mut checkpoint_due = Instant::now() + every;
        let mut cleanup_due = Instant::now();
        let mut snapshots = Snapshots::default();
        let mut deferred = Deferred::default();
        self.publish_size();
        self.publish_gaps();
        loop {
            let wake = deferred.due.unwrap_or(checkpoint_due).min(checkpoint_due);
            let wait = wake
                .min(cleanup_due)
                .saturating_duration_since(Instant::now());
            let job = self.jobs.next_within(wait);
            match job {
                Ok(Some(ApplyJob::Apply {
                    through,
                    awaited: false,
                    ..
                })) => deferred.add(through),
                Ok(Some(job)) => {
                    // Apply deferred entries first, to keep the jobs in order.
                    since_checkpoint += self.apply(deferred.take(), Vec::new());
                    since_checkpoint += self.take(job, &mut snapshots);
                }
                Ok(None) => {}
                Err(Closed) => return,
            }
            if deferred.due.is_some_and(|due| due <= Instant::now()) {
                since_checkpoint += self.apply(deferred.take(), Vec::new());
            }
            self.open_snapshots(&mut snapshots);
            if Instant::now() >= cleanup_due {
                cleanup_due = self.clean_up(&snapshots);
            }
            let due = Instant::now() >= checkpoint_due;
            if in_background {
                if due {
                    self.poll_background_work();
                }
            } else if since_checkpoint >= CHECKPOINT_EVERY_BYTES && self.publish_flushed() {
                // Not zero, so that the timer still checkpoints the rest.
                since_checkpoint = 1;
            } else if since_checkpoint >= CHECKPOINT_EVERY_BYTES || (due && since_checkpoint > 0) {
                let done = self.checkpoint();
                since_checkpoint = if done { 0 } else { since_checkpoint };
            }
            if due || (since_checkpoint == 0 && !in_background) {
                checkpoint_due = Instant::now() + every;
            }
        }
    }

    /// Runs a job and returns the number of bytes applied.
    pub(crate) fn take(&mut self, job: ApplyJob<M::Outcome>, snapshots: &mut Snapshots) -> u64 {
        match job {
            ApplyJob::Apply {
                through, waiters, ..
            } => return self.apply(through, waiters),
            ApplyJob::Reads(replies) => {
                for reply in replies {
                    // The client may have disconnected.
                    let _ = reply.send(Ok(()));
                }
            }
            ApplyJob::Snapshot(request) => snapshots.request(request),
            ApplyJob::SendCursor { attempt, link } => self.send_cursor(attempt, &link),
            ApplyJob::Restore { first, chunk } => self.restore(snapshots, first, chunk),
            ApplyJob::FinishRestore(position) => self.finish_restore(snapshots, position),
            ApplyJob::SuspendRestore => self.suspend_restore(snapshots),
            ApplyJob::Close(done) => self.close(&done),
        }
        0
    }

    /// Takes one step of the state's cleanup, and returns when the next one is due.
    fn clean_up(&mut self, snapshots: &Snapshots) -> Instant {
        let mut pause_ms = CLEANUP_POLL_MS;
        if !snapshots.is_restoring() && may_apply(&self.shared) {
            self.shared.state.applying.start();
            let worked = self.machine.clean_up();
            self.shared.state.applying.stop();
            if worked.unwrap_or_else(|error| self.fail("cleaning up the state", &error)) {
                pause_ms = CLEANUP_STEP_MS;
            }
        }
        Instant::now() + Duration::from_millis(pause_ms)
    }

    fn close(&mut self, done: &Sender<()>) {
        self.checkpoint();
        // The caller may have timed out.
        let _ = done.send(());
    }

    fn apply(&mut self, through: Index, waiters: Vec<(Index, Reply<M::Outcome>)>) -> u64 {
        let mut waiters = waiters.into_iter().peekable();
        let mut bytes = 0;
        while self.machine.applied().index < through {
            let from = self.machine.applied().index.next();
            self.shared.state.applying.start();
            let read = self.log.read(from, APPLY_BATCH_BYTES);
            let mut entries = read.unwrap_or_else(|error| fatal("reading the log", &error));
            entries.retain(|entry| entry.position.index <= through);
            entries.truncate(APPLY_BATCH_ENTRIES);
            assert!(
                entries
                    .first()
                    .is_some_and(|entry| entry.position.index == from),
                "the log contains the committed, unapplied index {from}"
            );
            self.fit_to_disk(&mut entries);
            let awaited = waiters.peek().map(|(index, _)| *index);
            let unawaited = entries
                .partition_point(|entry| awaited.is_none_or(|index| entry.position.index < index));
            let timer = self.shared.meters.apply.start_timer();
            let done = if unawaited > 0 {
                let count = self.machine.replay(&entries[..unawaited]);
                count.map(|count| (count, Vec::new()))
            } else {
                let outcomes = self.machine.apply(&entries);
                outcomes.map(|outcomes| (outcomes.len(), outcomes))
            };
            timer.observe_duration();
            let done = done.inspect_err(|error| restart::await_if_disk_full(error));
            self.shared.state.applying.stop();
            let (count, outcomes) = done.unwrap_or_else(|error| self.fail("applying", &error));
            assert!(
                count <= entries.len(),
                "the state machine applied at most the given entries"
            );
            if count == 0 {
                // The entry is applied in steps, which may take longer than a shutdown may wait.
                let is_close = |job: &_| matches!(job, ApplyJob::Close(_));
                if let Some(ApplyJob::Close(done)) = self.jobs.take_out_of_order(is_close) {
                    self.close(&done);
                }
            }
            entries.truncate(count);
            bytes += super::log_thread_bytes(&entries);
            self.publish_applied(self.machine.applied().index);
            self.answer(&mut waiters, &entries, outcomes);
            let durable = self.machine.background_checkpoint();
            if let Some(durable) = durable.filter(|at| at.index > self.shared.checkpoint()) {
                self.publish_checkpoint(durable);
            }
        }
        self.shared
            .state
            .applied_bytes
            .fetch_add(bytes, Ordering::Relaxed);
        bytes
    }

    /// On a full disk, keeps only the first entries that are replayed or need no space, or else waits.
    fn fit_to_disk(&mut self, entries: &mut Vec<Entry>) {
        // Another writer may have filled the disk since the last poll.
        if self.shared.disk.free_bytes.load(Ordering::Relaxed) < DISK_AMPLE_BYTES {
            refresh_free_space(&self.shared);
        }
        if may_apply(&self.shared) {
            return;
        }
        // No read is served before the log of the last run is applied. The start has discarded that
        // run's unsaved work, so the space for repeating it is usually there.
        let replayed = entries.partition_point(|entry| entry.position <= self.last_at_start);
        if replayed > 0 {
            entries.truncate(replayed);
            self.make_space_for_replay();
            return;
        }
        // The log is released only up to the checkpoint, and that may be the only space to gain.
        self.checkpoint();
        let fits = |entry: &&Entry| !self.machine.needs_space(entry);
        match entries.iter().take_while(fits).count() {
            0 => _ = self.wait_for_space(|| false),
            count => entries.truncate(count),
        }
    }

    /// Lets the applied log be released if the rest seems not to fit. The wait is short while the next
    /// batch fits, because the entries may take much less space in the state than in the log.
    fn make_space_for_replay(&mut self) {
        let log_bytes = self.log.bytes_after(self.machine.applied().index);
        let free_bytes = self.shared.disk.free_bytes.load(Ordering::Relaxed);
        // A checkpoint must not take the last bytes from a replay that just fits.
        if log_bytes.saturating_sub(free_bytes) > CHECKPOINT_MIN_FREE_BYTES && self.checkpoint() {
            let deadline = Instant::now() + Duration::from_millis(REPLAY_SPACE_WAIT_MS);
            let batch_fits = free_bytes >= CHECKPOINT_MIN_FREE_BYTES + 2 * APPLY_BATCH_BYTES as u64;
            self.wait_for_space(|| batch_fits && Instant::now() >= deadline);
        }
    }

    /// Blocks while disk space is low. An engine that runs out needs a restart, which would
    /// find the same disk. Reads of applied data continue meanwhile. Returns `false` if the wait
    /// was `canceled`.
    fn wait_for_space(&self, canceled: impl Fn() -> bool) -> bool {
        let mut waited_ms = 0;
        while !may_apply(&self.shared) && waited_ms < DISK_SPACE_TIMEOUT_MS {
            if canceled() {
                return false;
            }
            if waited_ms == 0 {
                tracing::error!("the state machine is waiting for disk space");
            }
            std::thread::sleep(Duration::from_millis(DISK_CHECK_MS));
            waited_ms += DISK_CHECK_MS;
        }
        if waited_ms > 0 {
            tracing::info!(waited_ms, "the state machine resumed");
        }
        true
    }

    /// Sends the outcomes to the clients whose commands were applied.
    fn answer(
        &self,
        waiters: &mut Waiters<M::Outcome>,
        entries: &[Entry],
        outcomes: Vec<M::Outcome>,
    ) {
        let mut answers = Vec::with_capacity(outcomes.len());
        for (entry, outcome) in entries.iter().zip(outcomes) {
            let index = entry.position.index;
            while waiters.next_if(|(at, _)| *at < index).is_some() {}
            if let Some((_, reply)) = waiters.next_if(|(at, _)| *at == index) {
                answers.push((reply, Ok((entry.position, outcome))));
            }
        }
        let send = |answers: Vec<_>| {
            for (reply, answer) in answers {
                let reply: Reply<M::Outcome> = reply;
                // The client may have disconnected.
                let _ = reply.send(answer);
            }
        };
        if answers.len() < RESPONSE_BATCH_MIN {
            send(answers);
        } else {
            // Waking the handlers from inside their runtime avoids one cross-thread wakeup each.
            self.servers.spawn(async move { send(answers) });
        }
    }

    /// Checkpoints the state, and returns whether it did. On a completely full disk that would be
    /// fatal, and skipping it loses nothing, because the log is kept up to the last checkpoint.
    pub(crate) fn checkpoint(&mut self) -> bool {
        refresh_free_space(&self.shared);
        if !may_checkpoint(&self.shared) {
            return false;
        }
        let position = self.machine.checkpoint();
        let position =
            position.unwrap_or_else(|error| self.fail("checkpointing the state", &error));
        self.publish_checkpoint(position);
        true
    }

    /// Publishes what the state has flushed by itself, and returns whether that was anything new.
    /// Under a heavy load, this spares clients the wait for a checkpoint.
    fn publish_flushed(&self) -> bool {
        let flushed = self.machine.flushed();
        let flushed = flushed.filter(|at| at.index > self.shared.checkpoint());
        flushed.map(|at| self.publish_checkpoint(at)).is_some()
    }

    /// Publishes what the state's own threads have done. An unchanged checkpoint is published
    /// again, because the log is released in steps and lagging followers hold it back.
    fn poll_background_work(&self) {
        if let Some(position) = self.machine.background_checkpoint() {
            self.publish_checkpoint(position);
        }
        self.publish_gaps();
    }

    fn publish_applied(&self, applied: Index) {
        let mark = self.machine.mark();
        self.shared.state.mark.store(mark, Ordering::Relaxed);
        self.shared.set_applied(applied);
    }

    fn publish_size(&self) {
        // To the operator, zero means unknown.
        let bytes = self.machine.disk_bytes().max(1);
        self.shared.state.disk_bytes.store(bytes, Ordering::Relaxed);
    }

    fn publish_checkpoint(&self, position: Position) {
        self.publish_size();
        self.shared.set_checkpoint(position.index);
        self.notify(Notification::Checkpoint(position.index));
    }

    /// Publishes what the state lacks. A new loss starts a scrub, which reports the node as damaged.
    fn publish_gaps(&self) {
        let losses = self.machine.losses();
        if self.shared.state.losses.swap(losses, Ordering::SeqCst) < losses {
            self.shared
                .scrub
                .has_new_loss
                .store(true, Ordering::Relaxed);
        }
        let has_holes = self.machine.has_holes();
        if self
            .shared
            .state
            .has_holes
            .swap(has_holes, Ordering::Relaxed)
            != has_holes
        {
            self.notify(Notification::ReportNow);
        }
    }

    fn fail(&self, what: &'static str, error: &MachineError) -> ! {
        exit_unwritable(what, error, &self.shared.rebuildable)
    }

    fn notify(&self, notification: Notification) {
        // The driver stops only when the process exits.
        let _ = self.driver.send(Command::Notification(notification));
    }
}
