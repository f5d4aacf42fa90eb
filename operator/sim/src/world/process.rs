//! A node process: the real replication core and state machine, plus the state of their simulated
//! driver.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use standby_core::replica::{Mutant, ReadTicket, RefusalReason, Replica, SessionId, Start, Timing};
use standby_core::{ClusterId, Entry, Epoch, Index, Message, NodeId, Position};
use standby_interface::StateMachine;

use super::forwarding::Forwarded;
use super::publisher::Served;
use super::snapshots::OutgoingSnapshot;
use super::subscriber::FeedLink;
use crate::disk::{Log, Volume};
use crate::net::ConnId;
use crate::time::{Clock, Time};
use crate::workload::Workload;

/// Maximum number of entries in one message to a follower or subscriber.
pub(super) const BATCH_ENTRIES: usize = 64;

/// Maximum number of proposed batches that are not durable yet.
const BATCHES_IN_FLIGHT_MAX: usize = 2;

/// The entries that a stream needs have been dropped from the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Released;

/// The replication stream to one follower.
#[derive(Clone, Debug)]
pub struct Stream {
    /// The epoch of its messages.
    pub epoch: Epoch,
    /// The position of the last entry sent.
    pub previous: Position,
    /// The last index that may be sent.
    pub upto: Index,
    /// The commit index to send.
    pub commit: Index,
    /// The commit index last sent.
    pub sent_commit: Index,
    /// A message with only the commit index is scheduled.
    pub commit_scheduled: bool,
}

/// A running node process.
#[allow(clippy::struct_excessive_bools, reason = "independent states")]
pub struct Process<W: Workload> {
    /// Unique across all processes.
    pub run: u64,
    pub node: NodeId,
    pub pod_uid: String,
    pub ip: u32,
    pub host: usize,
    /// Index into `World::volumes`.
    pub volume: usize,
    pub clock: Clock,
    /// It was started with `--never-promote` (V12).
    pub never_promoted: bool,
    pub replica: Replica,
    /// The log, including entries that are not durable yet.
    pub log: Log,
    pub state: W::Machine,
    pub server: W::Server,
    /// Entries up to this index may be applied.
    pub commit: Index,
    /// Streams to followers.
    pub streams: BTreeMap<ConnId, Stream>,
    /// Followers that wait for a snapshot, with the minimum index it must cover.
    pub pending_snapshots: BTreeMap<ConnId, Index>,
    pub snapshots: BTreeMap<ConnId, OutgoingSnapshot>,
    /// Connections to sources of the feed.
    pub feed_links: BTreeMap<SessionId, FeedLink>,
    /// Connections on the feed port.
    pub subscribers: BTreeMap<ConnId, Served>,
    /// The primary to follow.
    pub follow: Option<NodeId>,
    /// The connection to the primary.
    pub outgoing: Option<ConnId>,
    /// A connection attempt is scheduled or in progress.
    pub dialing: bool,
    /// How often `follow` has changed. As in the node, a change cancels the connection attempt.
    pub follow_changes: u32,
    /// The current reconnect backoff.
    pub redial: Time,
    /// The peer addresses last pushed by an operator.
    pub peers: Vec<(String, u32)>,
    /// Writes that have not been proposed yet.
    pub waiting: VecDeque<(Bytes, W::Write)>,
    /// The last index of each proposed batch that is not durable yet.
    pub in_flight: VecDeque<Index>,
    /// The write behind each proposed entry.
    pub pending: BTreeMap<Index, W::Write>,
    /// The writes that this node has forwarded.
    pub forwarded: Forwarded<W::Write>,
    /// Reads that wait for proof of primacy.
    pub reads: BTreeMap<ReadTicket, W::Read>,
    /// Number of read tickets issued.
    pub tickets: u64,
    /// The operators' control sessions.
    pub controls: Vec<ConnId>,
    /// The digest of the last unsolicited report.
    pub digest: u64,
    /// The earliest time for the next unsolicited report.
    pub next_report_at: Time,
    /// An unsolicited report is scheduled.
    pub report_scheduled: bool,
    /// The time of the scheduled tick.
    pub tick_at: Time,
    /// The process is paused (SIGSTOP) until this time.
    pub paused_until: Time,
    /// After SIGTERM, the time until which the process waits for a switchover.
    pub terminating: Option<Time>,
    /// Since when the primary has been unreachable.
    pub primary_unreachable_since: Option<Time>,
    /// Round-robin index of the peer to ask for a view.
    pub next_peer: usize,
    /// A checkpoint is in progress.
    pub checkpointing: bool,
}

/// Where a process starts.
pub struct Placement {
    /// Unique across all processes.
    pub run: u64,
    pub pod_uid: String,
    pub ip: u32,
    pub host: usize,
    /// Index into `World::volumes`.
    pub volume: usize,
    pub clock: Clock,
    pub never_promoted: bool,
    pub leased_reads: bool,
}

/// The replication core of a starting process. Mirrors `node/src/run/committed.rs`.
fn start_replica<I>(
    placement: &Placement,
    volume: &Volume<I>,
    cluster_id: &str,
    now: Time,
    mutant: Option<Mutant>,
) -> Replica {
    let durable = &volume.durable;
    let start = Start {
        cluster_id: ClusterId(cluster_id.to_owned()),
        node: volume.node.clone(),
        run: placement.run.to_string(),
        view: durable.view.clone(),
        log: durable.log.outline(),
        applied: durable.applied.index,
        refusal: volume
            .damage
            .clone()
            .map(|what| RefusalReason::DamagedLog { what }),
        timing: Timing {
            leased_reads: placement.leased_reads,
            ..Timing::default()
        },
    };
    let now = placement.clock.at(now);
    let mut replica = if placement.never_promoted {
        Replica::never_promoted(start, now)
    } else {
        Replica::new(start, now)
    };
    if let Some(mutant) = mutant {
        replica.mutate(mutant);
    }
    if durable.committed_only {
        replica.recall_committed(durable.log.last());
    }
    replica
}

impl<W: Workload> Process<W> {
    /// Starts a process from the durable state of `volume`.
    pub fn start(
        placement: Placement,
        volume: &Volume<W::Image>,
        workload: &W,
        cluster_id: &str,
        now: Time,
        mutant: Option<Mutant>,
    ) -> Self {
        let durable = &volume.durable;
        let replica = start_replica(&placement, volume, cluster_id, now, mutant);
        let (state, server) = workload.open(&durable.image);
        Self {
            run: placement.run,
            node: volume.node.clone(),
            pod_uid: placement.pod_uid,
            ip: placement.ip,
            host: placement.host,
            volume: placement.volume,
            clock: placement.clock,
            never_promoted: placement.never_promoted,
            replica,
            log: durable.log.clone(),
            state,
            server,
            commit: durable.applied.index,
            streams: BTreeMap::new(),
            pending_snapshots: BTreeMap::new(),
            snapshots: BTreeMap::new(),
            feed_links: BTreeMap::new(),
            subscribers: BTreeMap::new(),
            follow: None,
            outgoing: None,
            dialing: false,
            follow_changes: 0,
            redial: 0,
            peers: durable.peers.clone(),
            waiting: VecDeque::new(),
            in_flight: VecDeque::new(),
            pending: BTreeMap::new(),
            forwarded: Forwarded::default(),
            reads: BTreeMap::new(),
            tickets: 0,
            controls: Vec::new(),
            digest: 0,
            next_report_at: 0,
            report_scheduled: false,
            tick_at: Time::MAX,
            paused_until: 0,
            terminating: None,
            primary_unreachable_since: None,
            next_peer: 0,
            checkpointing: false,
        }
    }

    /// The position of the last applied entry.
    pub fn applied(&self) -> Position {
        self.state.applied()
    }

    /// Whether few enough batches are on their way to the disk to propose another.
    pub fn may_start_batch(&mut self) -> bool {
        let durable = self.replica.log().durable();
        while self.in_flight.pop_front_if(|end| *end <= durable).is_some() {}
        self.in_flight.len() < BATCHES_IN_FLIGHT_MAX
    }

    /// Stops sending entries and snapshots on a connection.
    pub fn forget_receiver(&mut self, conn: ConnId) {
        self.streams.remove(&conn);
        self.subscribers.remove(&conn);
        self.pending_snapshots.remove(&conn);
        self.snapshots.remove(&conn);
    }

    /// The committed entries that have not been applied yet.
    pub fn to_apply(&self) -> Vec<Entry> {
        let mut entries = Vec::new();
        let mut index = self.applied().index.next();
        while index <= self.commit {
            let Some(entry) = self.log.entry(index) else {
                break;
            };
            entries.push(entry.clone());
            index = index.next();
        }
        entries
    }

    /// The next message of a stream, if there are entries to send.
    pub fn next_batch(&mut self, session: ConnId) -> Result<Option<Message>, Released> {
        let Some(stream) = self.streams.get(&session) else {
            return Ok(None);
        };
        if stream.previous.index >= stream.upto {
            return Ok(None);
        }
        let mut entries = Vec::new();
        let mut index = stream.previous.index.next();
        while index <= stream.upto && entries.len() < BATCH_ENTRIES {
            entries.push(self.log.entry(index).ok_or(Released)?.clone());
            index = index.next();
        }
        let stream = self.streams.get_mut(&session).expect("checked above");
        let message = Message::Append {
            epoch: stream.epoch,
            previous: stream.previous,
            commit: stream.commit,
            entries,
        };
        if let Message::Append { entries, .. } = &message
            && let Some(last) = entries.last()
        {
            stream.previous = last.position;
        }
        stream.sent_commit = stream.commit;
        Ok(Some(message))
    }
}
