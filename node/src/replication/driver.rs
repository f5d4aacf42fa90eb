//! The task that drives the replica: it feeds in inputs and dispatches the outputs.
//!
//! It shares a dedicated thread with the peer connections only, so no wakeup is needed between a
//! peer's socket and the replica. It never blocks on the disk, the network or the state machine, so
//! heartbeats and reports continue when any of them hangs.

mod absences;
mod clients;
mod feed;
mod forwarding;
mod notifications;
mod ordered;
mod publish;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use standby_core::replica::{Digest, Input, Output, ReadTicket, Replica, RoleKind, SessionId};
use standby_core::{Index, Micros, NodeId, View};
use standby_interface::{ReplicationError, RoleInfo};
use standby_store::volume::{PeerAddress, StoredView};
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;

use self::absences::Absences;
use self::forwarding::Forwarding;
use self::ordered::Ordered;
use super::pending::{Pending, ReadReply};
use super::spin_wait::SpinWait;
use super::{
    ApplyJob, Clock, Command, LogJob, PeerLink, Proposals, Shared, Tail, log_thread_bytes,
};
use crate::limits::{
    DRIVER_BATCH_MAX, SPIN_BATCH_ENTRIES_MAX, SPIN_FOR_COMMAND_US, SPIN_FOR_RESPONSE_US,
    SPIN_IN_FLIGHT_MAX,
};

/// The driver's dependencies.
pub struct DriverParts<O> {
    /// The replication state machine.
    pub replica: Replica,
    /// Incoming commands.
    pub inbox: mpsc::UnboundedReceiver<Command>,
    /// Queued client commands.
    pub proposals: Arc<Proposals<O>>,
    /// The log thread's queue.
    pub log_jobs: mpsc::UnboundedSender<LogJob>,
    /// The apply thread's queue.
    pub apply_jobs: mpsc::UnboundedSender<ApplyJob<O>>,
    /// The log's in-memory tail.
    pub tail: Arc<Tail>,
    /// State shared between threads.
    pub shared: Arc<Shared>,
    /// The process clock.
    pub clock: Clock,
    /// Publishes the role.
    pub role: watch::Sender<RoleInfo>,
    /// Publishes the view.
    pub view: watch::Sender<Option<View>>,
    /// Publishes the node to dial.
    pub follow: watch::Sender<Option<NodeId>>,
    /// The peers' addresses and the read-write URL.
    pub addresses: watch::Sender<(Vec<PeerAddress>, String)>,
    /// Incremented when a change should be reported to the operator.
    pub changed: watch::Sender<u64>,
    /// Bytes of log to retain for returning nodes.
    pub retain_bytes: u64,
    /// Called before this node steps down (V8), so that new client requests are held instead of
    /// refused. Must not block.
    pub hold_clients: Box<dyn Fn() + Send>,
    /// Whether the disk has space for a forwarded command.
    pub has_space_for: SpaceCheck,
}

/// Whether a nearly full disk with so many free bytes can take a forwarded command that frees space.
type SpaceCheck = Box<dyn Fn(&bytes::Bytes, u64) -> bool + Send>;

/// The driver's timer fired.
struct Elapsed;

/// The rate limit on publishing the replica's status.
#[derive(Default)]
struct Publishing {
    /// The significant part of the last status.
    digest: Option<Digest>,
    /// The earliest time of the next publish.
    due: Micros,
    /// A publish was skipped by rate limiting and is still due.
    is_pending: bool,
}

/// When the driver spins instead of sleeping.
struct Spinning {
    /// For disk and peer responses.
    response: SpinWait,
    /// For the next command of a client that writes sequentially.
    command: SpinWait,
    /// The driver does not spin before this time.
    paused_until: Micros,
}

/// Runs a [`Replica`] against the log, the state machine and the peer connections.
pub struct Driver<O> {
    parts: DriverParts<O>,
    links: BTreeMap<SessionId, mpsc::UnboundedSender<PeerLink>>,
    pending: Pending<O>,
    ordered: Ordered,
    forwarding: Forwarding<O>,
    reads: BTreeMap<ReadTicket, ReadReply>,
    /// Kept apart from `reads`, because they survive a change of role.
    forwarded_reads: BTreeMap<ReadTicket, ReadReply>,
    next_ticket: u64,
    /// When to next drop requests whose clients are gone.
    prune_due: Micros,
    /// Connections whose follower is resyncing from a snapshot and is not streaming the log yet.
    /// Tracked here because the replica forgets them at each epoch change, and such a follower
    /// sends nothing until it is done.
    resyncing: BTreeSet<SessionId>,
    absences: Absences,
    /// The connection whose snapshot this node last accepted.
    restoring_from: Option<SessionId>,
    /// The number of bytes received from the primary at the last check.
    from_primary_bytes: u64,
    /// On a primary, the last time by which every awaited node had replied.
    answered_at: Micros,
    /// The last index of each write batch in flight to the disk.
    in_flight: VecDeque<Index>,
    /// Moving average of the entries per write batch, times 16.
    average_batch: usize,
    publishing: Publishing,
    spinning: Spinning,
    /// The queue of the task that runs this node's feed connections, once it has started.
    feed_outputs: Option<mpsc::UnboundedSender<standby_core::feed::Output>>,
}

impl<O: Send + 'static> Driver<O> {
    /// Creates a driver; [`Driver::run`] starts it.
    #[must_use]
    pub fn new(parts: DriverParts<O>) -> Self {
        Self {
            parts,
            links: BTreeMap::new(),
            pending: Pending::default(),
            ordered: Ordered::default(),
            forwarding: Forwarding::default(),
            reads: BTreeMap::new(),
            forwarded_reads: BTreeMap::new(),
            next_ticket: 0,
            prune_due: Micros(0),
            resyncing: BTreeSet::new(),
            absences: Absences::default(),
            restoring_from: None,
            from_primary_bytes: 0,
            answered_at: Micros(0),
            in_flight: VecDeque::new(),
            average_batch: 0,
            publishing: Publishing::default(),
            spinning: Spinning {
                response: SpinWait::within_quota(SPIN_FOR_RESPONSE_US),
                command: SpinWait::within_quota(SPIN_FOR_COMMAND_US),
                paused_until: Micros(0),
            },
            feed_outputs: None,
        }
    }

    /// Disables spinning, because simulated time does not advance during a spin.
    #[cfg(test)]
    pub(crate) fn without_spinning(mut self) -> Self {
        (self.spinning.response, self.spinning.command) = (SpinWait::new(0), SpinWait::new(0));
        self
    }

    /// Runs until all senders to its inbox are dropped.
    pub async fn run(mut self) {
        self.process_outputs();
        // One timer for all iterations. It is the earliest on this thread, so other timers can be
        // set without waking the runtime's timer driver.
        let timer = tokio::time::sleep(Duration::ZERO);
        tokio::pin!(timer);
        let mut set_for = None;
        loop {
            let mut due = self.parts.replica.next_deadline();
            if self.publishing.is_pending {
                due = due.min(self.publishing.due);
            }
            if set_for != Some(due) {
                let wait = self.parts.clock.until(due);
                timer.as_mut().reset(Instant::now() + wait);
                set_for = Some(due);
            }
            let next = if let Some(command) = self.spin_for_command().await {
                Ok(Some(command))
            } else {
                tokio::select! {
                    biased;
                    command = self.parts.inbox.recv() => Ok(command),
                    () = &mut timer => {
                        set_for = None;
                        Err(Elapsed)
                    }
                }
            };
            let backlog = &self.parts.shared.log.backlog;
            let reading_paused = backlog.exceeds(self.parts.shared.memory.log_backlog_bytes());
            self.parts.replica.set_reading_paused(reading_paused);
            self.record_partial_messages();
            match next {
                Ok(Some(command)) => self.take_batch(command),
                Err(Elapsed) => {
                    let now = self.parts.clock.now();
                    self.parts.replica.step(now, Input::Tick);
                }
                Ok(None) => return,
            }
            self.prune_abandoned();
            self.forward();
            loop {
                self.propose();
                self.process_outputs();
                // The answered commands may have held back others, which wake nobody.
                if !self.forward() {
                    break;
                }
            }
            if !self.parts.inbox.is_empty() {
                // Let the connections send their output before taking more input.
                tokio::task::yield_now().await;
            }
        }
    }

    /// Reports partial progress to the replica while a large message from the primary is arriving.
    fn record_partial_messages(&mut self) {
        let bytes = &self.parts.shared.peers.from_primary_bytes;
        let bytes = bytes.load(Ordering::Relaxed);
        if bytes != self.from_primary_bytes {
            self.from_primary_bytes = bytes;
            self.parts
                .replica
                .record_partial_message(self.parts.clock.now());
        }
    }

    /// Spins on the inbox if a command is expected very soon.
    async fn spin_for_command(&mut self) -> Option<Command> {
        let replica = &self.parts.replica;
        if replica.is_never_promoted() {
            // No write waits for this node.
            return None;
        }
        let leads = replica.accepts_proposals();
        let done = if leads {
            replica.commit()
        } else {
            replica.log().durable()
        };
        let in_flight = replica.log().last().index.0.saturating_sub(done.0);
        let now = self.parts.clock.now();
        // Under load the log is often briefly idle too, but a spinning thread yields to every other
        // one, and would see the command later than if it had slept.
        let low_load =
            now >= self.spinning.paused_until && self.average_batch <= 16 * SPIN_BATCH_ENTRIES_MAX;
        let few = in_flight > 0 && in_flight <= SPIN_IN_FLIGHT_MAX;
        self.spinning.response.record(low_load && few, now);
        self.spinning
            .command
            .record(low_load && leads && in_flight == 0, now);
        let until = self
            .spinning
            .response
            .spin_until()
            .or(self.spinning.command.spin_until())?;
        while self.parts.clock.now() < until {
            if let Ok(command) = self.parts.inbox.try_recv() {
                return Some(command);
            }
            // Yield to the peer connections on this thread, then to other threads on this CPU.
            tokio::task::yield_now().await;
            std::thread::yield_now();
        }
        None
    }

    /// Handles `first` and the commands queued behind it.
    fn take_batch(&mut self, first: Command) {
        let mut next = Some(first);
        let mut taken = 0;
        while let Some(command) = next.take() {
            self.take(command);
            taken += 1;
            if taken < DRIVER_BATCH_MAX {
                next = self.parts.inbox.try_recv().ok();
            }
        }
    }

    fn take(&mut self, command: Command) {
        let now = self.parts.clock.now();
        match command {
            // Proposals are taken as one batch, after the other queued commands.
            Command::Proposed => {}
            Command::Input(input) => {
                match &input {
                    Input::Closed(session) => {
                        self.links.remove(session);
                        self.resyncing.remove(session);
                        self.ordered.applied.remove(session);
                    }
                    Input::StepDown(epoch) => self.before_stepping_down(*epoch),
                    Input::SnapshotInstalled(_) => self.parts.tail.clear(),
                    _ => {}
                }
                self.parts.replica.step(now, input);
            }
            Command::Peer {
                session,
                link,
                dialed,
            } => {
                self.links.insert(session, link);
                let connected = if dialed {
                    Input::Connected(session)
                } else {
                    Input::Accepted(session)
                };
                self.parts.replica.step(now, connected);
            }
            Command::SnapshotBegins { session, reply } => {
                let taken = self.parts.replica.begin_snapshot(session);
                if taken {
                    self.restoring_from = Some(session);
                } else {
                    // Its earlier snapshot is complete, so its closing interrupts nothing.
                    self.restoring_from.take_if(|from| *from == session);
                }
                // If the connection has closed, it reports that separately.
                let _ = reply.send(taken);
            }
            Command::Read(reply) => {
                let ticket = self.next_read_ticket();
                self.reads.insert(ticket, reply);
                self.parts.replica.step(now, Input::Read(ticket));
            }
            Command::ForwardRead(reply) => {
                let ticket = self.next_read_ticket();
                self.forwarded_reads.insert(ticket, reply);
                self.parts.replica.step(now, Input::ForwardRead(ticket));
            }
            Command::Status(reply) => {
                // Withdraw the lease before any report can say that this node stopped serving.
                let lease = self.parts.replica.read_lease();
                self.parts.shared.shorten_lease(lease);
                // The caller may have timed out.
                let _ = reply.send(self.parts.replica.status(now));
            }
            Command::Offer(reply) => {
                // The subscriber may have disconnected.
                let _ = reply.send(self.parts.replica.offer(now));
            }
            Command::Notification(notification) => self.notification(notification),
        }
    }

    fn stored(&self, view: View) -> StoredView {
        let (peers, client_url) = self.parts.addresses.borrow().clone();
        StoredView {
            view,
            peers,
            client_url,
        }
    }

    fn log_job(&self, job: LogJob) {
        // The thread stops only when the process exits.
        let _ = self.parts.log_jobs.send(job);
    }

    fn apply_job(&self, job: ApplyJob<O>) {
        // The thread stops only when the process exits.
        let _ = self.parts.apply_jobs.send(job);
    }

    /// Executes the replica's outputs, then publishes the resulting state.
    fn process_outputs(&mut self) {
        self.update_writer();
        let mut unapplied = Vec::new();
        for output in self.parts.replica.drain() {
            self.execute(output, &mut unapplied);
        }
        if !unapplied.is_empty() {
            // Queued behind the earlier commits, so those are applied before the reads are answered.
            self.apply_job(ApplyJob::Reads(unapplied));
        }
        if self.parts.replica.is_being_replaced() {
            self.fail_waiting_requests();
        }
        self.parts.shared.set_lease(self.parts.replica.read_lease());
        crate::logging::set_epoch(self.parts.replica.epoch().0);
        self.publish();
    }

    fn execute(&mut self, output: Output, unapplied: &mut Vec<ReadReply>) {
        match output {
            Output::StoreView(view) => self.log_job(LogJob::StoreView(self.stored(view))),
            Output::Append(entries) => {
                self.average_batch = (7 * self.average_batch + 16 * entries.len()) / 8;
                self.parts
                    .shared
                    .log
                    .backlog
                    .grow(log_thread_bytes(&entries));
                self.parts.tail.push(&entries);
                self.log_job(LogJob::Append(entries));
            }
            Output::Truncate(index) => {
                self.parts.tail.truncate_after(index);
                self.log_job(LogJob::Truncate(index));
            }
            Output::Discard => self.log_job(LogJob::Discard),
            Output::Send(session, message) => self.link(session, PeerLink::Send(message)),
            Output::Stream {
                session,
                epoch,
                start,
            } => {
                self.resyncing.remove(&session);
                self.link(session, PeerLink::Stream { epoch, start });
            }
            Output::Limit {
                session,
                upto,
                commit,
            } => {
                self.link(session, PeerLink::Limit { upto, commit });
            }
            Output::StopStream(session) => self.link(session, PeerLink::StopStream),
            Output::SendSnapshot { session, at_least } => {
                // The connection may have closed in the same batch.
                if self.links.contains_key(&session) {
                    self.resyncing.insert(session);
                }
                self.link(session, PeerLink::Snapshot { at_least });
            }
            Output::Close(session) => self.link(session, PeerLink::Close),
            Output::Follow(node) => {
                send_if_changed(&self.parts.follow, &node);
            }
            Output::Commit(index) => self.commit(index),
            Output::ReadReady(ticket, index) => self.answer_read(ticket, index, unapplied),
            Output::ReadRefused(ticket) => self.refuse_read(ticket),
            Output::Forward(output) => {
                let counters = &self.parts.shared.meters.forwarded_writes;
                self.forwarding.settle(output, counters);
            }
            Output::Role(kind) => self.role_changed(kind),
            Output::Feed(output) => self.execute_feed(output),
        }
    }

    fn link(&self, session: SessionId, command: PeerLink) {
        if let Some(link) = self.links.get(&session) {
            // A connection that has just closed reports that itself.
            let _ = link.send(command);
        }
    }

    fn role_changed(&mut self, kind: RoleKind) {
        tracing::info!(role = ?kind, "role changed");
        // Publish the new role to clients immediately.
        self.publishing.due = Micros(0);
        self.in_flight.clear();
        if !matches!(kind, RoleKind::Primary | RoleKind::SteppedDown) {
            self.pending.refuse_all(&ReplicationError::RoleLost);
        }
    }
}

/// Wakes the receivers only if `value` is new, and returns whether it is.
fn send_if_changed<T: Clone + PartialEq>(sender: &watch::Sender<T>, value: &T) -> bool {
    sender.send_if_modified(|old| {
        let differs = old != value;
        if differs {
            old.clone_from(value);
        }
        differs
    })
}
