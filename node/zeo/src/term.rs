//! A term: the time during which this node accepts writes through one `Writer`.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use futures::FutureExt as _;
use parking_lot::Mutex;
use standby_interface::{ReplicationError, Writer};
use standby_zeo_protocol::Tid;
use standby_zeo_store::{Command, Reader, StageId};
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use crate::clock::unix_now;
use crate::commit::{ClientId, Conflict, Coordinator, Refusal, Transaction};
use crate::invalidations::Mailbox;
use crate::limits::{LOCK_POLL, QUIESCE_POLL};

/// Why a connection is closed when its transaction times out.
pub(crate) const TIMED_OUT: &str = "the transaction timed out";

struct State {
    coordinator: Coordinator,
    mailboxes: BTreeMap<ClientId, Arc<Mailbox>>,
}

impl State {
    fn wake(&self, granted: Option<ClientId>) {
        if let Some(mailbox) = granted.and_then(|client| self.mailboxes.get(&client)) {
            mailbox.granted.raise();
            mailbox.wake.notify_one();
        }
    }
}

/// Connects the [`Coordinator`] to the log, the clock and the clients.
pub(crate) struct Term {
    pub(crate) writer: Arc<dyn Writer>,
    pub(crate) ended: CancellationToken,
    pub(crate) quiescing: CancellationToken,
    state: Mutex<State>,
    started: Instant,
    stages: AtomicU64,
    /// Queued commits whose replies have not been written.
    unanswered: AtomicUsize,
}

impl Term {
    /// Waits until the commands of earlier terms are applied, and drops their stages.
    pub(crate) async fn begin(
        writer: Arc<dyn Writer>,
        reader: &Reader,
        timeout: Duration,
    ) -> Result<Self, ReplicationError> {
        writer.submit(Command::BeginTerm.encode())?;
        writer.flush().await?;
        let info = reader.info();
        let mut coordinator = Coordinator::new(info.last, info.next_oid, timeout);
        if info.new_history {
            writer.submit(Command::Commit(coordinator.begin_history(unix_now())).encode())?;
            writer.flush().await?;
        }
        Ok(Self {
            writer,
            ended: CancellationToken::new(),
            quiescing: CancellationToken::new(),
            state: Mutex::new(State {
                coordinator,
                mailboxes: BTreeMap::new(),
            }),
            started: Instant::now(),
            stages: AtomicU64::new(1),
            unanswered: AtomicUsize::new(0),
        })
    }

    pub(crate) fn join(self: &Arc<Self>, id: ClientId, mailbox: &Arc<Mailbox>) -> Participant {
        self.state.lock().mailboxes.insert(id, Arc::clone(mailbox));
        Participant {
            term: Arc::clone(self),
            id,
            unanswered: 0,
        }
    }

    /// Whether the writer is still open, so that the applied commits are this term's.
    pub(crate) fn is_open(&self) -> bool {
        self.writer.closed().now_or_never().is_none()
    }

    pub(crate) fn new_stage(&self) -> StageId {
        StageId(self.stages.fetch_add(1, Ordering::Relaxed))
    }

    /// Checks that `bytes` can be written. A full queue delays the caller rather than failing it.
    pub(crate) async fn reserve(&self, bytes: u64) -> Result<(), ReplicationError> {
        loop {
            match self.writer.reserve(bytes) {
                Err(ReplicationError::Overloaded) => self.writer.flush().await?,
                outcome => return outcome,
            }
        }
    }

    /// Submits a piece once it does not delay small commits.
    pub(crate) async fn stage(&self, piece: &Command) -> Result<(), ReplicationError> {
        let payload = piece.encode();
        self.reserve(payload.len() as u64).await?;
        self.writer.bulk_capacity(payload.len() as u64).await?;
        self.writer.submit(payload)
    }

    pub(crate) async fn new_oids(
        &self,
        count: u64,
        reader: &Reader,
    ) -> Result<Range<u64>, ReplicationError> {
        loop {
            if let Some(oids) = self.allocate(count, reader)? {
                return Ok(oids);
            }
            self.writer.flush().await?;
        }
    }

    fn allocate(
        &self,
        count: u64,
        reader: &Reader,
    ) -> Result<Option<Range<u64>>, ReplicationError> {
        let reserved = reader.info().next_oid;
        // The state may already hold the reservations of a later primary.
        if !self.is_open() {
            return Err(ReplicationError::RoleLost);
        }
        let mut state = self.state.lock();
        let allocation = state.coordinator.allocate(count, reserved);
        if let Some(command) = allocation.reserve {
            self.writer.submit(command.encode())?;
        }
        Ok(allocation.oids)
    }

    /// Takes the lock from holders whose time is up. Never returns.
    pub(crate) async fn enforce_deadlines(&self) {
        loop {
            let now = self.started.elapsed();
            let deadline = {
                let mut state = self.state.lock();
                let expired = state.coordinator.expire(now);
                if let Some(mailbox) = expired.timed_out.and_then(|id| state.mailboxes.get(&id)) {
                    mailbox.close(TIMED_OUT);
                }
                state.wake(expired.granted);
                state.coordinator.deadline()
            };
            // Polling keeps timers off the commit path.
            sleep(deadline.map_or(LOCK_POLL, |at| at.saturating_sub(now).min(LOCK_POLL))).await;
        }
    }

    /// Stops granting the lock, and waits until the holder has finished and every commit is answered.
    pub(crate) async fn quiesce(&self) {
        self.state.lock().coordinator.pause();
        self.quiescing.cancel();
        let busy = || self.lock_status().0.is_some() || self.unanswered.load(Ordering::SeqCst) > 0;
        while busy() && !self.ended.is_cancelled() {
            sleep(QUIESCE_POLL).await;
        }
    }

    /// How long the lock has been held, and how many clients wait for it.
    pub(crate) fn lock_status(&self) -> (Option<Duration>, usize) {
        let state = self.state.lock();
        let since = state.coordinator.locked_since();
        let held = since.map(|since| self.started.elapsed().saturating_sub(since));
        (held, state.coordinator.waiting())
    }
}

/// A connection's or a pack's access to the commit lock. Dropping it releases the lock.
pub(crate) struct Participant {
    pub(crate) term: Arc<Term>,
    id: ClientId,
    unanswered: usize,
}

impl Participant {
    /// Takes the lock, or queues for it; the mailbox then signals the grant.
    pub(crate) fn acquire(&self) -> bool {
        let now = self.term.started.elapsed();
        self.term.state.lock().coordinator.acquire(self.id, now)
    }

    pub(crate) fn release(&self) {
        self.release_in(&mut self.term.state.lock());
    }

    fn release_in(&self, state: &mut State) {
        let granted = state
            .coordinator
            .release(self.id, self.term.started.elapsed());
        state.wake(granted);
    }

    /// The queued commit that the vote must wait for. Every connection has been passed the commits up
    /// to `delivered`, and this one knows those up to `seen`.
    pub(crate) fn blocker(
        &self,
        transaction: &Transaction,
        delivered: Tid,
        seen: Tid,
    ) -> Option<Tid> {
        let mut state = self.term.state.lock();
        state.coordinator.prune(delivered);
        state.coordinator.blocker(transaction, seen)
    }

    pub(crate) fn conclude(
        &self,
        transaction: &mut Transaction,
        unresolved: &[Conflict],
    ) -> Result<(), Refusal> {
        let now = self.term.started.elapsed();
        let mut state = self.term.state.lock();
        state
            .coordinator
            .conclude(self.id, transaction, unresolved, now)
    }

    /// Queues the commit and releases the lock. `None` if there was no successful vote.
    pub(crate) fn finish(
        &mut self,
        transaction: &mut Transaction,
    ) -> Result<Option<Tid>, ReplicationError> {
        let mut state = self.term.state.lock();
        let Some(commit) = state.coordinator.finish(self.id, transaction, unix_now()) else {
            return Ok(None);
        };
        let tid = commit.tid;
        self.unanswered += 1;
        self.term.unanswered.fetch_add(1, Ordering::SeqCst);
        self.term.writer.submit(Command::Commit(commit).encode())?;
        self.release_in(&mut state);
        Ok(Some(tid))
    }

    /// Records that all but `remaining` of this client's commits have been answered.
    pub(crate) fn answered(&mut self, remaining: usize) {
        let answered = self.unanswered.saturating_sub(remaining);
        if answered > 0 {
            self.unanswered = remaining;
            self.term.unanswered.fetch_sub(answered, Ordering::SeqCst);
        }
    }

    /// Submits `Pack`, while holding the lock.
    pub(crate) fn pack(&self, tid: Tid) -> Result<(), ReplicationError> {
        let command = self.term.state.lock().coordinator.pack(tid);
        self.term.writer.submit(command.encode())
    }
}

impl Drop for Participant {
    fn drop(&mut self) {
        self.answered(0);
        let mut state = self.term.state.lock();
        state.mailboxes.remove(&self.id);
        self.release_in(&mut state);
    }
}
