//! The replication state machine that every node runs. It turns inputs (views, messages, disk
//! completions, ticks) into outputs (store, send, truncate, commit).
//!
//! The I/O layer calls [`Replica::step`] with one input at a time, then [`Replica::drain`], and
//! executes the outputs in order. The replica never blocks or reads a clock, and retains only the
//! payloads of forwarded commands.

mod adoption;
mod digest;
mod eligibility;
mod follower;
mod forwarded;
mod forwarding;
mod handshake;
mod leases;
mod mutant;
mod offer;
mod outbox;
mod primary;
mod proposals;
mod reads;
mod refusals;
mod restore;
mod status;
mod subscriber;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use crate::entry::{Entry, Position};
use crate::feed::{self, Freshness};
use crate::forward::inbox::Sender;
use crate::forward::{self, origin};
use crate::ids::{ClusterId, Epoch, Index, Micros, NodeId};
pub use crate::ids::{ReadTicket, SessionId};
use crate::latency::Latencies;
use crate::log_index::{LogIndex, LogOutline};
use crate::message::{Hello, Message};
use crate::view::View;

pub use digest::Digest;
use eligibility::Eligibility;
use follower::Follower;
use leases::Grants;
#[cfg(not(feature = "mutants"))]
use mutant::Mutant;
#[cfg(feature = "mutants")]
pub use mutant::Mutant;
use outbox::Outbox;
use primary::Primary;
pub use status::{LinkState, PeerStatus, PrimaryLink, RefusalReason, RoleKind, Status, WriteStall};
use subscriber::Subscriber;

/// The protocol's timing parameters.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Timing {
    /// How often a primary sends heartbeats.
    pub heartbeat: Micros,
    /// Length of a read lease (V5), counted from when the heartbeat was sent.
    pub lease: Micros,
    /// Maximum clock drift between nodes during one lease. A grantor waits `lease + drift`.
    pub drift: Micros,
    /// A link counts as silent after this long without a message.
    pub silent_after: Micros,
    /// Whether reads may use leases. If not, each read needs a round trip. Leases are unsafe where
    /// machines can be paused: the clock stops too, so an expired lease still looks valid on
    /// resume.
    pub leased_reads: bool,
}

impl Default for Timing {
    fn default() -> Self {
        Self {
            heartbeat: Micros::from_millis(100),
            lease: Micros::from_millis(300),
            drift: Micros::from_millis(30),
            silent_after: Micros::from_millis(1_000),
            leased_reads: false,
        }
    }
}

/// How long a `ForeignView` refusal lasts after the last view from another cluster.
const FOREIGN_VIEW_REFUSAL_TTL: Micros = Micros::from_millis(30_000);

/// A node's state at process start, mostly recovered from its volume.
#[derive(Clone, Debug)]
pub struct Start {
    /// The cluster the volume belongs to.
    pub cluster_id: ClusterId,
    /// This node.
    pub node: NodeId,
    /// A random ID for this run of the process, never reused (V3).
    pub run: String,
    /// The stored view.
    pub view: Option<View>,
    /// The log's outline. All of the log is durable.
    pub log: LogOutline,
    /// The applied index, which is also known to be committed.
    pub applied: Index,
    /// Why the node cannot act as a complete node, if recovery found a reason.
    pub refusal: Option<RefusalReason>,
    /// The timing parameters.
    pub timing: Timing,
}

/// An event fed to the replica.
#[derive(Clone, Debug)]
pub enum Input {
    /// The operator or a peer sent a view.
    View {
        /// The recorded view.
        view: View,
        /// Pending standbys: nodes to wait for during the rest of this epoch (V4).
        await_nodes: BTreeSet<NodeId>,
        /// The previous primary's process is proven to have stopped serving (V5).
        previous_stopped: bool,
    },
    /// The view of this epoch is durable.
    ViewStored(Epoch),
    /// Everything up to this position is durable. Also sent after a truncation.
    Durable(Position),
    /// The operator asks the primary of this epoch to stop serving (V8).
    StepDown(Epoch),
    /// The connection to the primary requested by [`Output::Follow`] is established.
    Connected(SessionId),
    /// A peer connected to this node.
    Accepted(SessionId),
    /// An inbound or outbound connection closed.
    Closed(SessionId),
    /// The primary refused the connection: nothing is listening there.
    ConnectRefused,
    /// A message arrived.
    Message(SessionId, Message),
    /// A snapshot was installed; the log starts after this position.
    SnapshotInstalled(Position),
    /// The log released its entries up to this index, or can no longer read that entry.
    Released(Index),
    /// A linearizable read needs proof of primacy (V5).
    Read(ReadTicket),
    /// A linearizable read in any role. The primary is asked for its commit index.
    ForwardRead(ReadTicket),
    /// An event of the feed. Ignored unless the node is never promoted.
    Feed(feed::Input),
    /// Time passed.
    Tick,
}

/// An action for the I/O layer. Outputs must be executed in order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Output {
    /// Store the view durably, then report [`Input::ViewStored`].
    StoreView(View),
    /// Append to the log, then report [`Input::Durable`].
    Append(Vec<Entry>),
    /// Durably truncate the log after this index, then report [`Input::Durable`].
    Truncate(Index),
    /// Send a message.
    Send(SessionId, Message),
    /// Stream [`Message::Append`]s to this follower, from the entry after `start`, as far as
    /// [`Output::Limit`] allows.
    Stream {
        /// The follower's connection.
        session: SessionId,
        /// The epoch the messages carry.
        epoch: Epoch,
        /// The end of the follower's log.
        start: Position,
    },
    /// The stream to this follower may reach `upto`; everything up to `commit` is committed.
    Limit {
        /// The follower's connection.
        session: SessionId,
        /// The last index that may be sent.
        upto: Index,
        /// The commit index to send.
        commit: Index,
    },
    /// Send this follower a snapshot that is applied at least up to `at_least`. The follower sends
    /// a new `Hello` afterwards.
    SendSnapshot {
        /// The follower's connection.
        session: SessionId,
        /// The follower's commit index.
        at_least: Index,
    },
    /// The volume lost acknowledged writes that the primary still has. Discard the log, the state
    /// and the volume ID, and restart as a new, empty volume (V11).
    Discard,
    /// Stop streaming to this follower.
    StopStream(SessionId),
    /// Close the connection.
    Close(SessionId),
    /// Maintain a connection to this node (or to none), replacing any other.
    Follow(Option<NodeId>),
    /// Everything up to here is committed and may be applied.
    Commit(Index),
    /// The read may be answered once everything up to `index` is applied.
    ReadReady(ReadTicket, Index),
    /// The read cannot be answered here.
    ReadRefused(ReadTicket),
    /// The role changed. On a former primary, the outcome of pending requests becomes unknown, and
    /// client connections are closed.
    Role(RoleKind),
    /// A command of [`Replica::forward`] has ended.
    Forward(forward::Output),
    /// An action of the feed.
    Feed(feed::Output),
}

/// The node does not accept proposals. Nothing was written.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("this node does not accept writes")]
pub struct NotAccepting;

#[derive(Debug)]
enum Role {
    /// There is no view, or this node is named primary but may not lead (V3, V11).
    Idle,
    Primary(Box<Primary>),
    Follower(Follower),
    /// The process is never promoted (V12).
    Subscriber(Box<Subscriber>),
}

/// One node's replication state machine.
#[derive(Debug)]
pub struct Replica {
    cluster_id: ClusterId,
    node: NodeId,
    run: String,
    timing: Timing,
    now: Micros,
    started: Micros,
    view: Option<View>,
    /// The view being stored. Nothing is acknowledged or granted in the meantime.
    storing: Option<View>,
    /// Whether this process run may lead `view` (V3).
    eligibility: Eligibility,
    view_stored_at: Micros,
    log: LogIndex,
    commit: Index,
    /// The leases that this node must wait for before it serves (V5).
    grants: Grants,
    await_nodes: BTreeSet<NodeId>,
    hello_attempt: u64,
    /// Inbound peer connections, each with its unanswered `Hello`, if any.
    accepted: BTreeMap<SessionId, Option<Hello>>,
    /// This node's connection to its primary.
    connected: Option<SessionId>,
    /// A snapshot is replacing the state and the log. The old log is void and the new one is not
    /// known yet.
    restoring: bool,
    /// This process run has led, or a primary has matched its log and brought it into its epoch;
    /// and the log has not fallen more than one epoch behind since.
    log_confirmed: bool,
    /// The I/O layer has paused reading from the primary because this node's disk is backlogged.
    reading_paused: bool,
    /// The last committed position that each node acknowledged (V11).
    acknowledged: BTreeMap<NodeId, Position>,
    refusal: Option<RefusalReason>,
    /// When `refusal` was last set.
    refusal_set_at: Micros,
    /// The last epoch for which two different views were received (V10).
    conflict: Option<Epoch>,
    freshness: Freshness,
    /// Measured while this node is primary.
    latencies: Latencies,
    /// The epoch of this run's last clock entry, and when it was appended.
    last_clock: Option<(Epoch, Micros)>,
    /// The requests that this node forwards. They outlive its roles.
    outbox: Outbox,
    role: Role,
    outputs: Vec<Output>,
    /// The rule that a mutation test breaks on purpose.
    #[cfg(feature = "mutants")]
    mutant: Option<Mutant>,
}

impl Replica {
    /// Creates the replica at process start.
    #[must_use]
    pub fn new(start: Start, now: Micros) -> Self {
        let mut replica = Self::idle(start, now);
        replica.take_role();
        replica
    }

    fn idle(start: Start, now: Micros) -> Self {
        Self {
            outbox: Outbox::new(origin::run_id(&start.node, &start.run)),
            cluster_id: start.cluster_id,
            node: start.node,
            run: start.run,
            timing: start.timing,
            now,
            started: now,
            view: start.view,
            storing: None,
            eligibility: Eligibility::OtherRun,
            view_stored_at: now,
            log: LogIndex::recovered(start.log),
            commit: start.applied,
            grants: Grants::unknown_before(now),
            await_nodes: BTreeSet::new(),
            hello_attempt: 0,
            accepted: BTreeMap::new(),
            connected: None,
            restoring: false,
            log_confirmed: false,
            reading_paused: false,
            acknowledged: BTreeMap::new(),
            refusal: start.refusal,
            refusal_set_at: now,
            conflict: None,
            freshness: Freshness::default(),
            latencies: Latencies::new(start.timing.heartbeat),
            last_clock: None,
            role: Role::Idle,
            outputs: Vec::new(),
            #[cfg(feature = "mutants")]
            mutant: None,
        }
    }

    /// Handles one input that occurred at `now`.
    pub fn step(&mut self, now: Micros, input: Input) {
        self.now = self.now.max(now);
        match input {
            Input::View {
                view,
                await_nodes,
                previous_stopped,
            } => {
                self.on_view(view, await_nodes, previous_stopped);
            }
            Input::ViewStored(epoch) => self.on_view_stored(epoch),
            Input::Durable(position) => self.on_durable(position),
            Input::StepDown(epoch) => self.on_step_down(epoch),
            Input::Connected(session) => self.on_connected(session),
            Input::Accepted(session) if self.is_never_promoted() => {
                self.outputs.push(Output::Close(session));
            }
            Input::Accepted(session) => {
                self.accepted.insert(session, None);
            }
            Input::Closed(session) => self.on_closed(session),
            Input::ConnectRefused => self.on_connect_refused(),
            Input::Message(session, message) => self.on_message(session, message),
            Input::SnapshotInstalled(position) => self.on_snapshot_installed(position),
            Input::Released(index) => self.log.release_through(index),
            Input::Read(ticket) => self.on_read(ticket),
            Input::ForwardRead(ticket) => self.outbox.add_read(ticket),
            Input::Feed(input) => self.on_feed(input),
            Input::Tick => {}
        }
        self.tick();
    }

    /// Takes the outputs produced since the last call, in order. A round trip for reads starts only
    /// here, so that it covers all reads of a batch of inputs.
    pub fn drain(&mut self) -> Vec<Output> {
        self.confirm_reads();
        std::mem::take(&mut self.outputs)
    }

    /// The epoch of the stored view; zero without one.
    #[must_use]
    pub fn epoch(&self) -> Epoch {
        self.view.as_ref().map_or(Epoch(0), |view| view.epoch)
    }

    /// The commit index.
    #[must_use]
    pub fn commit(&self) -> Index {
        self.commit
    }

    /// The log's outline.
    #[must_use]
    pub fn log(&self) -> &LogIndex {
        &self.log
    }

    /// The stored view.
    #[must_use]
    pub fn view(&self) -> Option<&View> {
        self.view.as_ref()
    }

    /// Whether this node accepts proposals: it is primary of the stored view and has not stepped
    /// down.
    #[must_use]
    pub fn accepts_proposals(&self) -> bool {
        matches!(&self.role, Role::Primary(primary) if !primary.stepped_down)
    }

    fn refuse_reads(&mut self, reads: BTreeSet<ReadTicket>) {
        self.outputs
            .extend(reads.into_iter().map(Output::ReadRefused));
    }

    fn drop_connection(&mut self) {
        self.connected = None;
        self.outputs.push(Output::Follow(None));
    }

    // === inputs common to all roles ===

    fn on_durable(&mut self, position: Position) {
        self.log.mark_durable(position);
        match &self.role {
            Role::Primary(_) | Role::Subscriber(_) | Role::Idle => {}
            Role::Follower(_) => self.acknowledge(),
        }
    }

    fn on_closed(&mut self, session: SessionId) {
        if self.accepted.remove(&session).is_some() {
            self.remove_peer(session);
        } else if self.connected == Some(session) {
            self.connected = None;
            self.on_primary_disconnected();
        }
    }

    fn on_message(&mut self, session: SessionId, message: Message) {
        if let Message::ViewIs(view) = message {
            self.on_peer_view(session, view);
            return;
        }
        if self.accepted.contains_key(&session) {
            match message {
                Message::Hello(hello) => self.on_hello(session, hello),
                Message::Ack { epoch, durable } => self.on_ack(session, epoch, durable),
                Message::HeartbeatReply {
                    epoch,
                    sequence,
                    durable,
                } => {
                    self.on_heartbeat_reply(session, epoch, sequence, durable);
                }
                Message::Forward(message) => self.on_forwarded(Sender::Peer(session), message),
                _ => self.outputs.push(Output::Close(session)),
            }
        } else if self.connected == Some(session) {
            self.on_primary_message(session, message);
        }
    }

    fn tick(&mut self) {
        if self.now.since(self.refusal_set_at) >= FOREIGN_VIEW_REFUSAL_TTL {
            self.clear_foreign_view_refusal();
        }
        match &self.role {
            Role::Primary(_) => self.primary_tick(),
            Role::Follower(_) => self.follower_tick(),
            Role::Subscriber(_) => self.subscriber_tick(),
            Role::Idle => {}
        }
        self.forwarding_tick();
    }
}
