//! The events of the simulation and the packets that processes exchange.

use std::rc::Rc;

use standby_core::feed::{Reply, Request, Source};
use standby_core::replica::SessionId;
use standby_core::{Epoch, Message, NodeId, View};
use standby_operator_core::model::NodeReport;

use super::ProcRef;
use super::snapshots::Snapshot;
use crate::api::{Call, Response};
use crate::faults::FaultEvent;
use crate::net::{ConnId, End};
use crate::operator::{CacheUpdate, OperatorEvent};
use crate::time::Time;
use crate::workload::WorkloadEvent;

#[derive(Clone, Debug)]
#[allow(clippy::large_enum_variant, reason = "boxed as a whole in every event")]
pub enum Packet {
    /// A replication message between nodes.
    Core(Message),
    /// From a subscriber to its source.
    FeedRequest(Request),
    /// From a source to its subscriber.
    FeedReply(Reply),
    /// A snapshot of the state machine.
    Snapshot(Snapshot),
    /// From the operator to a node.
    Command(Command),
    /// From a node to the operator, with the sequence number of the command it answers, or 0.
    Report(u64, Box<NodeReport>),
    /// The other side closed the connection.
    Fin,
}

/// What the operator pushes to a node.
#[derive(Clone, Debug, PartialEq)]
pub struct Push {
    pub view: Option<View>,
    /// Pending standbys that the primary must wait for.
    pub await_nodes: std::collections::BTreeSet<NodeId>,
    /// The previous primary is proven to have stopped.
    pub previous_stopped: bool,
    /// The name and IP address of every candidate.
    pub peers: Vec<(String, u32)>,
    /// The node's sources, if it takes part in the feed.
    pub feed: Option<Vec<Source>>,
}

/// A command from the operator to a node. The first field is its sequence number.
#[derive(Clone, Debug)]
pub enum Command {
    /// Requests a report.
    Ping(u64),
    Push(u64, Rc<Push>),
    /// Step down in this epoch.
    StepDown(u64, Epoch),
}

/// A scheduled event. `E` is the workload's own.
#[derive(Debug)]
pub enum Event<E> {
    /// A packet arrives, sent from `side`.
    Deliver {
        conn: ConnId,
        side: usize,
        packet: Box<Packet>,
    },
    /// `side` retransmits its queued packets.
    Retransmit {
        conn: ConnId,
        side: usize,
    },
    /// `end` learns that its connection is closed.
    Closed {
        conn: ConnId,
        end: End,
    },
    /// An event addressed to a node process.
    Node(ProcRef, NodeEvent),
    /// A node receives a view from a peer.
    PeerView(ProcRef, Box<View>),
    /// An event addressed to an operator process.
    Operator {
        which: usize,
        run: u64,
        event: OperatorEvent,
    },
    /// An operator process starts.
    OperatorStarts(usize),
    /// A call arrives at the API server.
    ApiCall(u64, Box<Call>),
    /// The response to a call arrives.
    ApiResponse(u64, Box<Response>),
    /// A call times out.
    ApiTimeout(u64),
    /// A watch event reaches an operator process.
    Cache(usize, u64, Box<CacheUpdate>),
    /// A host's kubelet syncs its pods.
    Kubelet(usize),
    /// A container starts.
    ContainerStarts {
        host: usize,
        uid: String,
        serial: u32,
    },
    /// A terminating pod's grace period ends.
    PodKilled {
        host: usize,
        uid: String,
    },
    /// The scheduler runs.
    Schedule,
    /// The node controller runs.
    HostCheck,
    /// A change of the read-write EndpointSlice reaches the clients' hosts.
    ServiceChanged,
    /// A client sends its next request.
    Client(usize),
    Workload(E),
    /// A fault ends, or a delayed one starts.
    Fault(FaultEvent),
    /// The next random fault is injected.
    DrawFault,
    /// The administrator checks the cluster.
    Admin,
    /// A paused process resumes.
    Resume,
}

/// An event addressed to a node process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NodeEvent {
    /// The disk finished a group of jobs.
    DiskDone,
    /// The replication core's deadline has passed.
    Tick(Time),
    /// Starts connecting to the primary. Both events carry the process's `follow_changes`.
    Dial(u32),
    /// A connection attempt to this host completes or fails.
    Dialed(u32, usize),
    /// A connection attempt to a source of the feed completes or fails.
    SourceDialed(SessionId),
    /// Sends the commit index on its own, since no entries came to carry it.
    SendCommit(ConnId),
    /// Reads more of the snapshot for a follower.
    ReadSnapshot(ConnId),
    /// A delayed report is due.
    Publish,
    Checkpoint,
    /// Runs the workload's periodic work.
    WorkloadTick,
    /// Asks a peer for a later view.
    QueryView,
    /// The process finishes its graceful shutdown.
    Exit,
}

impl<E: WorkloadEvent> Event<E> {
    /// Encodes the event's kind and subject for the trace hash.
    pub(super) fn kind(&self) -> u64 {
        match self {
            Event::Deliver { conn, .. } => 1 + conn * 64,
            Event::Retransmit { conn, .. } => 2 + conn * 64,
            Event::Closed { conn, .. } => 3 + conn * 64,
            Event::Node(proc, _) => 4 + proc.run * 64,
            Event::PeerView(proc, _) => 24 + proc.run * 64,
            Event::Operator { run, .. } => 5 + run * 64,
            Event::OperatorStarts(_) => 6,
            Event::ApiCall(id, _) => 7 + id * 64,
            Event::ApiResponse(id, _) => 8 + id * 64,
            Event::ApiTimeout(id) => 9 + id * 64,
            Event::Cache(..) => 10,
            Event::Kubelet(_) => 11,
            Event::ContainerStarts { serial, .. } => 12 + u64::from(*serial) * 64,
            Event::PodKilled { .. } => 13,
            Event::Schedule => 14,
            Event::HostCheck => 15,
            Event::ServiceChanged => 16,
            Event::Client(which) => 17 + (*which as u64) * 64,
            Event::Workload(event) => event.kind(),
            Event::Fault(_) => 21,
            Event::DrawFault => 22,
            Event::Admin => 23,
            Event::Resume => 27,
        }
    }
}
