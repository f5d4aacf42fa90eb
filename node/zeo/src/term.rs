//! A term: the time during which this node accepts writes through one `Writer`.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use futures::FutureExt as _;
use parking_lot::{Mutex, MutexGuard};
use standby_diagnosis::top::Source;
use standby_interface::{ReplicationError, Writer};
use standby_zeo_protocol::Tid;
use standby_zeo_store::{Command, Reader, StageId};
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use crate::clock::unix_now;
use crate::commit::{ClientId, CommitLock, Coordinator, Refusal, Step, Transaction, Vote, Voter};
use crate::diagnosis;
use crate::errors::{Failure, storage_error, transaction_error};
use crate::invalidations::Mailbox;
use crate::limits::{LOCK_POLL, LOCK_REPORT_INTERVAL, QUIESCE_POLL};
use crate::space::{Claim, Need, Space};

/// Why a connection is closed when its transaction times out.
pub(crate) const TIMED_OUT: &str = "the transaction timed out";

struct State {
    coordinator: Coordinator,
    mailboxes: BTreeMap<ClientId, Arc<Mailbox>>,
    /// The participants that are connections.
    sources: BTreeMap<ClientId, Arc<Source>>,
    /// The store's import mark, once the submitted commands are applied.
    importing: bool,
    /// The connections that copy transactions from another storage, with or without the mark.
    copying: BTreeSet<ClientId>,
}

impl State {
    /// A client that asks for a pack has finished its own copy.
    fn check_no_import(&self, client: Option<ClientId>) -> Result<(), Failure> {
        let advice = if self.importing {
            "run it to its end, or abandon it with the command `end-import`"
        } else if self.copying.iter().any(|id| Some(*id) != client) {
            "wait until the client that is copying transactions disconnects"
        } else {
            return Ok(());
        };
        Err(storage_error(format!(
            "cannot pack while an import is in progress: {advice}"
        ))
        .into())
    }

    /// Runs `change`. If that takes the commit lock from its holder, reports how long the lock was held.
    fn unlock<T>(&mut self, now: Duration, change: impl FnOnce(&mut CommitLock) -> T) -> T {
        let before = self.coordinator.lock.holder();
        let waiting = self.coordinator.lock.waiting();
        let result = change(&mut self.coordinator.lock);
        if let Some((client, since)) = before.filter(|_| self.coordinator.lock.holder() != before) {
            let source = self.sources.get(&client).map(Arc::as_ref);
            diagnosis::lock_held(source, now.saturating_sub(since), waiting);
        }
        result
    }

    /// Reports a hold that has lasted another interval since `reported`, and returns whether it did.
    fn report_lasting_hold(&self, now: Duration, reported: Duration) -> bool {
        let Some((client, since)) = self.coordinator.lock.holder() else {
            return false;
        };
        if now < since.max(reported) + LOCK_REPORT_INTERVAL {
            return false;
        }
        let source = self.sources.get(&client).map(Arc::as_ref);
        diagnosis::lock_still_held(
            source,
            now.saturating_sub(since),
            self.coordinator.lock.waiting(),
        );
        true
    }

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
    pub(crate) space: Space,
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
        space: Space,
    ) -> Result<Self, ReplicationError> {
        writer.submit(Command::BeginTerm.encode())?;
        writer.flush().await?;
        let info = reader.info();
        let mut coordinator = Coordinator::new(info.last, info.next_oid, timeout);
        if info.new_history {
            let commit = coordinator.begin_history(info.history.0 > 0, unix_now());
            writer.submit(Command::Commit(commit).encode())?;
            writer.flush().await?;
        }
        Ok(Self {
            writer,
            ended: CancellationToken::new(),
            quiescing: CancellationToken::new(),
            state: Mutex::new(State {
                coordinator,
                mailboxes: BTreeMap::new(),
                sources: BTreeMap::new(),
                importing: info.importing,
                copying: BTreeSet::new(),
            }),
            space,
            started: Instant::now(),
            stages: AtomicU64::new(1),
            unanswered: AtomicUsize::new(0),
        })
    }

    pub(crate) fn join(
        self: &Arc<Self>,
        id: ClientId,
        mailbox: &Arc<Mailbox>,
        source: Option<&Arc<Source>>,
    ) -> Participant {
        let mut state = self.state.lock();
        state.mailboxes.insert(id, Arc::clone(mailbox));
        if let Some(source) = source {
            state.sources.insert(id, Arc::clone(source));
        }
        Participant {
            term: Arc::clone(self),
            id,
            unanswered: 0,
            copying: false,
        }
    }

    /// Whether the writer is still open, so that the applied commits are this term's.
    pub(crate) fn is_open(&self) -> bool {
        self.writer.closed().now_or_never().is_none()
    }

    pub(crate) fn new_stage(&self) -> StageId {
        StageId(self.stages.fetch_add(1, Ordering::Relaxed))
    }

    /// Claims the disk space for applying a command.
    pub(crate) async fn claim(&self, need: Need) -> Result<Claim, Failure> {
        self.space.claim(&*self.writer, need).await
    }

    /// Submits a piece once it does not delay small commits.
    pub(crate) async fn stage(&self, piece: &Command, is_blob: bool) -> Result<(), Failure> {
        let payload = piece.encode();
        let _claim = self.claim(Need::of_piece(payload.len(), is_blob)).await?;
        self.writer.bulk_capacity(payload.len() as u64).await?;
        Ok(self.writer.submit(payload)?)
    }

    /// Durably sets or clears the import mark, and returns its previous value.
    pub(crate) async fn set_importing(&self, importing: bool) -> Result<bool, Failure> {
        if importing {
            self.claim(Need::default()).await?;
        }
        let previous = {
            let mut state = self.state.lock();
            self.writer
                .submit(Command::set_importing(importing).encode())?;
            std::mem::replace(&mut state.importing, importing)
        };
        self.writer.flush().await?;
        Ok(previous)
    }

    /// Fails if an import rules out a pack that `client` asks for.
    pub(crate) fn check_no_import(&self, client: Option<ClientId>) -> Result<(), Failure> {
        self.state.lock().check_no_import(client)
    }

    /// Fails while the import mark is set. An application's transaction would get a later ID than
    /// those still to be imported, and its new objects could take their IDs.
    pub(crate) fn check_open_to_applications(&self) -> Result<(), Failure> {
        if !self.state.lock().importing {
            return Ok(());
        }
        Err(transaction_error(
            "cannot commit while an import is in progress: run it to its end, or keep what it has \
             copied so far with the command `end-import`",
        )
        .into())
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

    /// Takes the lock from holders whose time is up, and reports those that keep it long. Never returns.
    pub(crate) async fn enforce_deadlines(&self) {
        let mut reported = Duration::ZERO;
        loop {
            let now = self.started.elapsed();
            let deadline = {
                let mut state = self.state.lock();
                let expired = state.unlock(now, |lock| lock.expire(now));
                if let Some(mailbox) = expired.timed_out.and_then(|id| state.mailboxes.get(&id)) {
                    mailbox.close(TIMED_OUT);
                }
                state.wake(expired.granted);
                if state.report_lasting_hold(now, reported) {
                    reported = now;
                }
                state.coordinator.lock.deadline()
            };
            // Polling keeps timers off the commit path.
            sleep(deadline.map_or(LOCK_POLL, |at| at.saturating_sub(now).min(LOCK_POLL))).await;
        }
    }

    /// Stops granting the lock, and waits until the holder has finished and every commit is answered.
    pub(crate) async fn quiesce(&self) {
        self.state.lock().coordinator.lock.pause();
        self.quiescing.cancel();
        let busy = || self.lock_status().0.is_some() || self.unanswered.load(Ordering::SeqCst) > 0;
        while busy() && !self.ended.is_cancelled() {
            sleep(QUIESCE_POLL).await;
        }
    }

    /// How long the lock has been held, and how many clients wait for it.
    pub(crate) fn lock_status(&self) -> (Option<Duration>, usize) {
        let state = self.state.lock();
        let holder = state.coordinator.lock.holder();
        let held = holder.map(|(_, since)| self.started.elapsed().saturating_sub(since));
        (held, state.coordinator.lock.waiting())
    }
}

/// A connection's or a pack's access to the commit lock. Dropping it releases the lock.
pub(crate) struct Participant {
    pub(crate) term: Arc<Term>,
    id: ClientId,
    unanswered: usize,
    copying: bool,
}

impl Participant {
    /// Takes the lock, or queues for it; the mailbox then signals the grant.
    pub(crate) fn acquire(&self) -> bool {
        let now = self.term.started.elapsed();
        let mut state = self.term.state.lock();
        state.coordinator.lock.acquire(self.id, now)
    }

    /// Notes that the client has stored an object, which may be progress in a merge.
    pub(crate) fn stored(&self, transaction: &Transaction) {
        if transaction.merges_under_lock() {
            let now = self.term.started.elapsed();
            let coordinator = &mut self.term.state.lock().coordinator;
            coordinator.renew(self.id, transaction, now);
        }
    }

    pub(crate) fn release(&self) {
        self.release_in(&mut self.term.state.lock());
    }

    fn release_in(&self, state: &mut State) {
        let now = self.term.started.elapsed();
        let granted = state.unlock(now, |lock| lock.release(self.id, now));
        state.wake(granted);
    }

    /// Advances this client's vote. See [`Voter`] for the tids.
    pub(crate) fn advance(
        &self,
        vote: &mut Vote,
        transaction: &mut Transaction,
        delivered: Tid,
        seen: Tid,
    ) -> Result<Step, Refusal> {
        let voter = Voter {
            client: self.id,
            delivered,
            seen,
        };
        vote.advance(transaction, voter, || {
            let now = self.term.started.elapsed();
            let state = self.term.state.lock();
            (MutexGuard::map(state, |state| &mut state.coordinator), now)
        })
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

    /// Records whether this client is copying transactions from another storage.
    pub(crate) fn set_copying(&mut self, copying: bool) {
        if std::mem::replace(&mut self.copying, copying) != copying {
            let clients = &mut self.term.state.lock().copying;
            if copying {
                clients.insert(self.id);
            } else {
                clients.remove(&self.id);
            }
        }
    }

    /// Submits `Pack` and a batch of garbage for `client`, while holding the lock. Neither can
    /// follow the start of an import in the log.
    pub(crate) fn pack(
        &self,
        tid: Option<Tid>,
        garbage: Option<Command>,
        client: Option<ClientId>,
    ) -> Result<(), Failure> {
        let mut state = self.term.state.lock();
        state.check_no_import(client)?;
        let pack = tid.map(|tid| state.coordinator.pack(tid));
        for command in pack.into_iter().chain(garbage) {
            self.term.writer.submit(command.encode())?;
        }
        Ok(())
    }
}

impl Drop for Participant {
    fn drop(&mut self) {
        self.answered(0);
        self.term.space.forget(self.id);
        let mut state = self.term.state.lock();
        state.mailboxes.remove(&self.id);
        state.copying.remove(&self.id);
        self.release_in(&mut state);
        state.sources.remove(&self.id);
    }
}
