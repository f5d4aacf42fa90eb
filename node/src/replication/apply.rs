//! The thread that owns the state machine. It applies committed entries, answers the waiting
//! clients, and creates and restores snapshots.
//!
//! It never applies beyond the commit index that it was given (V6). Any error is fatal.

use std::iter::Peekable;
use std::sync::Arc;
use std::time::{Duration, Instant};
use std::vec;

use crossbeam_channel::Sender;
use standby_core::{Entry, Index, Position};
use standby_interface::{ReplicationError, SnapshotSource, StateMachine};
use standby_store::log::LogReader;
use tokio::runtime::Handle;
use tokio::sync::mpsc::UnboundedSender;
use tokio::sync::oneshot;

use super::pending::Reply;
use super::{Closed, Command, Jobs, LogJob, Notification, Shared, fatal};
use crate::disk_watch::{may_apply, may_checkpoint, refresh_free_space};
use crate::limits::{
    APPLY_BATCH_BYTES, APPLY_BATCH_ENTRIES, APPLY_DELAY_MS, CHECKPOINT_EVERY_BYTES,
    CHECKPOINT_EVERY_MS, DISK_CHECK_MS, DISK_SPACE_TIMEOUT_MS, RESPONSE_BATCH_MIN,
};

/// A job for the apply thread.
pub enum ApplyJob<O> {
    /// Apply up to an index, and send the outcomes to the waiting clients.
    Apply {
        /// The commit index.
        through: Index,
        /// The waiting clients, in ascending index order.
        waiters: Vec<(Index, Reply<O>)>,
    },
    /// Answer reads once everything before this job is applied.
    Reads(Vec<oneshot::Sender<Result<(), ReplicationError>>>),
    /// Open a snapshot for a follower.
    Snapshot(SnapshotRequest),
    /// Restore a snapshot chunk from the primary. The first chunk starts a new state.
    Restore {
        /// Whether this is the first chunk.
        first: bool,
        /// The chunk's data.
        chunk: bytes::Bytes,
    },
    /// Finish restoring a snapshot that was taken at this position.
    FinishRestore(Position),
    /// Checkpoint the state, then signal the sender.
    Close(Sender<()>),
}

/// A request to open a snapshot.
pub struct SnapshotRequest {
    /// The snapshot must include this index.
    pub at_least: Index,
    /// Receives the opened snapshot.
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
        let every = Duration::from_millis(CHECKPOINT_EVERY_MS);
        let mut checkpoint_due = Instant::now() + every;
        let mut wanted: Vec<SnapshotRequest> = Vec::new();
        let mut deferred = Deferred::default();
        loop {
            let wake = deferred.due.unwrap_or(checkpoint_due).min(checkpoint_due);
            let wait = wake.saturating_duration_since(Instant::now());
            match self.jobs.next_within(wait) {
                Ok(Some(ApplyJob::Apply { through, waiters })) if waiters.is_empty() => {
                    deferred.add(through);
                }
                Ok(Some(job)) => {
                    // Apply deferred entries first, to keep the jobs in order.
                    since_checkpoint += self.apply(deferred.take(), Vec::new());
                    match job {
                        ApplyJob::Snapshot(request) => wanted.push(request),
                        job => since_checkpoint += self.take(job),
                    }
                }
                Ok(None) => {}
                Err(Closed) => return,
            }
            if deferred.due.is_some_and(|due| due <= Instant::now()) {
                since_checkpoint += self.apply(deferred.take(), Vec::new());
            }
            self.open_snapshots(&mut wanted);
            let due = Instant::now() >= checkpoint_due;
            if since_checkpoint >= CHECKPOINT_EVERY_BYTES || (due && since_checkpoint > 0) {
                self.checkpoint();
                since_checkpoint = 0;
            }
            if due || since_checkpoint == 0 {
                checkpoint_due = Instant::now() + every;
            }
        }
    }

    /// Runs a job and returns the number of bytes applied.
    pub(crate) fn take(&mut self, job: ApplyJob<M::Outcome>) -> u64 {
        match job {
            ApplyJob::Apply { through, waiters } => return self.apply(through, waiters),
            ApplyJob::Reads(replies) => {
                for reply in replies {
                    // The client may have disconnected.
                    let _ = reply.send(Ok(()));
                }
            }
            ApplyJob::Snapshot(_) => unreachable!("snapshot requests are queued separately"),
            ApplyJob::Restore { first, chunk } => {
                if first {
                    // Nothing is readable until the restore finishes, so report an applied index of
                    // zero.
                    self.shared.set_applied(Index(0));
                    self.machine
                        .begin_restore()
                        .unwrap_or_else(|e| fatal("starting a snapshot restore", &e));
                }
                let bytes = chunk.len() as u64;
                self.wait_for_space();
                let taken = self.machine.restore_chunk(chunk);
                taken.unwrap_or_else(|error| fatal("restoring a snapshot", &error));
                self.shared.restore_backlog.shrink(bytes);
            }
            ApplyJob::FinishRestore(position) => {
                let finished = self.machine.finish_restore(position);
                finished.unwrap_or_else(|error| fatal("finishing a snapshot restore", &error));
                self.shared.set_applied(position.index);
                // Sends to other threads fail only when the process exits.
                let _ = self.log_jobs.send(LogJob::Reset(position));
            }
            ApplyJob::Close(done) => {
                self.checkpoint();
                let _ = done.send(());
            }
        }
        0
    }

    fn apply(&mut self, through: Index, waiters: Vec<(Index, Reply<M::Outcome>)>) -> u64 {
        let mut waiters = waiters.into_iter().peekable();
        let mut bytes = 0;
        while self.machine.applied().index < through {
            let from = self.machine.applied().index.next();
            self.shared.applying.start();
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
            // Another writer may have filled the disk since the last poll.
            refresh_free_space(&self.shared);
            if !may_apply(&self.shared) && may_checkpoint(&self.shared) {
                // The log is released only up to the checkpoint, and that may be the only space to
                // gain.
                self.checkpoint();
            }
            self.wait_for_space();
            let awaited = waiters.peek().map(|(index, _)| *index);
            let unawaited = entries
                .partition_point(|entry| awaited.is_none_or(|index| entry.position.index < index));
            let done = if unawaited > 0 {
                let count = self.machine.replay(&entries[..unawaited]);
                count.map(|count| (count, Vec::new()))
            } else {
                let outcomes = self.machine.apply(&entries);
                outcomes.map(|outcomes| (outcomes.len(), outcomes))
            };
            self.shared.applying.stop();
            let (count, outcomes) = done.unwrap_or_else(|error| fatal("applying", &error));
            assert!(
                (1..=entries.len()).contains(&count),
                "the state machine applied between one and all of the given entries"
            );
            entries.truncate(count);
            bytes += super::log_thread_bytes(&entries);
            self.shared.set_applied(self.machine.applied().index);
            self.answer(&mut waiters, &entries, outcomes);
        }
        bytes
    }

    /// Blocks while disk space is low. Running out inside the engine is fatal, and a restart would
    /// find the same disk. Reads of applied data continue meanwhile.
    fn wait_for_space(&self) {
        let mut waited_ms = 0;
        while !may_apply(&self.shared) && waited_ms < DISK_SPACE_TIMEOUT_MS {
            if waited_ms == 0 {
                tracing::error!("the state machine is waiting for disk space");
            }
            std::thread::sleep(Duration::from_millis(DISK_CHECK_MS));
            waited_ms += DISK_CHECK_MS;
        }
        if waited_ms > 0 {
            tracing::info!(waited_ms, "the state machine resumed");
        }
    }

    /// Sends the outcomes to the clients whose commands were applied.
    fn answer(
        &self,
        waiters: &mut Waiters<M::Outcome>,
        entries: &[Entry],
        outcomes: Vec<M::Outcome>,
    ) {
        let mut answers = Vec::new();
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

    pub(crate) fn open_snapshots(&mut self, wanted: &mut Vec<SnapshotRequest>) {
        let applied = self.machine.applied().index;
        while let Some(at) = wanted
            .iter()
            .position(|request| request.at_least <= applied)
        {
            let request = wanted.swap_remove(at);
            let source = self.machine.snapshot();
            let source = source.unwrap_or_else(|error| fatal("opening a snapshot", &error));
            // The follower may have disconnected.
            let _ = request.reply.send(source);
        }
    }

    pub(crate) fn checkpoint(&mut self) {
        let position = self.machine.checkpoint();
        let position = position.unwrap_or_else(|error| fatal("checkpointing the state", &error));
        self.shared.set_checkpoint(position.index);
        let _ = self
            .driver
            .send(Command::Notification(Notification::Checkpoint(
                position.index,
            )));
    }
}
