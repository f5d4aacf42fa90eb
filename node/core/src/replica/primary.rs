//! The primary role: committing (V1), pending standbys (V4), leases (V5), stepping down (V8) and
//! tracking acknowledgements (V11).

use std::collections::{BTreeMap, BTreeSet};

use crate::detect::Detector;
use crate::entry::{Entry, NewHistory, Position};
use crate::forward::inbox::Inbox;
use crate::ids::{Epoch, Index, Micros, NodeId};
use crate::message::Message;
use crate::view::View;

use super::reads::PendingRead;
use super::{Mutant, Output, ReadTicket, Replica, Role, RoleKind, SessionId, Timing};

/// A primary's state for one epoch. After stepping down, it only replicates the rest of its log.
#[derive(Debug)]
pub(super) struct Primary {
    /// The entry that opened the epoch (V6).
    pub open_index: Index,
    /// Nodes to wait for: the view's synchronous nodes and this epoch's pending standbys (V4).
    pub wait_for: BTreeSet<NodeId>,
    /// Nodes that were in sync while being waited for. Never shrinks (V4).
    pub complete: BTreeSet<NodeId>,
    /// Nodes whose logs lost acknowledged entries (V11).
    pub rolled_back: BTreeSet<NodeId>,
    /// Followers, by connection.
    pub peers: BTreeMap<SessionId, Peer>,
    /// When each node's read lease expires (V5).
    pub leases: BTreeMap<NodeId, Micros>,
    /// Nothing is committed or read before this time (V5).
    pub serve_after: Micros,
    /// Has stopped serving for the rest of the epoch (V8).
    pub stepped_down: bool,
    /// When the epoch's opening entry was committed.
    pub serving_since: Option<Micros>,
    /// Reads awaiting proof of primacy.
    pub reads: BTreeMap<ReadTicket, PendingRead>,
    /// The requests that were forwarded in this epoch (V14).
    pub inbox: Inbox,
    /// The last heartbeat that each node answered.
    pub answered: BTreeMap<NodeId, u64>,
    /// The time of the last commit, or when the current writes began to wait.
    pub progress_at: Micros,
    pub heartbeat_sequence: u64,
    pub heartbeat_due: Micros,
    /// Send times of the recent heartbeats.
    heartbeats_sent: BTreeMap<u64, Micros>,
}

/// A follower connection that completed the handshake in this epoch.
#[derive(Debug)]
pub(super) struct Peer {
    pub node: NodeId,
    pub durable: Index,
    /// Failure detector for the follower's heartbeat replies.
    pub detector: Detector,
    pub in_snapshot: bool,
    /// The last heartbeat that was sent on this connection to confirm reads.
    pub confirmation: u64,
    /// The last [`Output::Limit`] emitted, as `(upto, commit)`.
    pub limit: (Index, Index),
}

impl Replica {
    pub(super) fn new_primary(&self, reads: BTreeSet<ReadTicket>) -> Primary {
        let view = self
            .view
            .as_ref()
            .expect("take_role checked that a view is stored");
        let open_index = self.log.last().index.next();
        let read = PendingRead {
            heartbeat: 0,
            index: open_index,
        };
        Primary {
            open_index,
            wait_for: view.synchronous.clone(),
            complete: view.synchronous.clone(),
            rolled_back: BTreeSet::new(),
            peers: BTreeMap::new(),
            leases: BTreeMap::new(),
            serve_after: self.previous_leases_expiry(),
            stepped_down: false,
            serving_since: None,
            reads: reads.into_iter().map(|ticket| (ticket, read)).collect(),
            inbox: Inbox::default(),
            answered: BTreeMap::new(),
            progress_at: self.now,
            heartbeat_sequence: 0,
            heartbeat_due: self.now,
            heartbeats_sent: BTreeMap::new(),
        }
    }

    /// Sends the view to every connected peer that has no `Hello` pending.
    pub(super) fn broadcast_view(&mut self) {
        let Some(view) = &self.view else { return };
        for (session, hello) in &self.accepted {
            if hello.is_none() {
                self.outputs
                    .push(Output::Send(*session, Message::ViewIs(view.clone())));
            }
        }
    }

    /// Appends the entry that opens the epoch (V6).
    pub(super) fn open_epoch(&mut self) {
        let position = Position::new(self.epoch(), self.log.last().index.next());
        // Entries committed here are part of every history, so the approved loss bounds how far any
        // history extends beyond them.
        let loss = self.view.as_ref().and_then(|view| view.loss);
        let opening = match loss {
            None => Entry::open(position),
            Some(loss) => Entry::open_history(
                position,
                NewHistory {
                    epoch: loss.epoch,
                    beyond: loss
                        .total
                        .saturating_sub(self.commit.0)
                        .min(NewHistory::BEYOND_MAX),
                },
            ),
        };
        self.log.append(position);
        self.outputs.push(Output::Append(vec![opening]));
        self.refresh_primary();
    }

    /// Applies the pending standbys and the stop proof that the operator sent with an already
    /// stored view.
    pub(super) fn refresh_primary(&mut self) {
        let serve_after = self.previous_leases_expiry();
        let awaits_pending = !self.has(Mutant::PendingStandbyIgnored);
        let Role::Primary(primary) = &mut self.role else {
            return;
        };
        primary.serve_after = primary.serve_after.min(serve_after);
        primary.wait_for.extend(
            self.await_nodes
                .iter()
                .filter(|n| **n != self.node && awaits_pending)
                .cloned(),
        );
        self.extend_limits();
    }

    pub(super) fn on_step_down(&mut self, epoch: Epoch) {
        if epoch != self.epoch() {
            return;
        }
        let Role::Primary(primary) = &mut self.role else {
            return;
        };
        if primary.stepped_down {
            return;
        }
        primary.stepped_down = true;
        let reads = primary.take_reads();
        self.refuse_reads(reads);
        self.outputs.push(Output::Role(RoleKind::SteppedDown));
    }

    // === acknowledgements, commit ===

    pub(super) fn on_ack(&mut self, session: SessionId, epoch: Epoch, durable: Index) {
        if epoch != self.epoch() {
            return;
        }
        let last = self.log.last().index;
        let now = self.now;
        let Role::Primary(primary) = &mut self.role else {
            return;
        };
        let Some(peer) = primary.peers.get_mut(&session) else {
            return;
        };
        if durable > last {
            // The follower acknowledged an index that was never written in this epoch, so
            // disconnect it.
            primary.peers.remove(&session);
            self.outputs.push(Output::StopStream(session));
            self.outputs.push(Output::Close(session));
            return;
        }
        peer.detector.record_arrival(now, false);
        peer.durable = peer.durable.max(durable);
    }

    pub(super) fn on_heartbeat_reply(
        &mut self,
        session: SessionId,
        epoch: Epoch,
        sequence: u64,
        durable: Index,
    ) {
        self.on_ack(session, epoch, durable);
        if epoch != self.epoch() || self.storing.is_some() || self.is_conflicted() {
            return;
        }
        let now = self.now;
        let timing = self.timing;
        let Role::Primary(primary) = &mut self.role else {
            return;
        };
        let Some(peer) = primary.peers.get_mut(&session) else {
            return;
        };
        peer.detector.record_heartbeat(now);
        if sequence > primary.heartbeat_sequence {
            return;
        }
        let answered = primary.answered.entry(peer.node.clone()).or_default();
        *answered = sequence.max(*answered);
        let Some(sent) = primary.heartbeats_sent.get(&sequence) else {
            return;
        };
        self.latencies.replied(&peer.node, *sent, now);
        // A follower waits only for the leases that the handshake asked for (V5).
        if timing.leased_reads {
            let granted = primary.leases.entry(peer.node.clone()).or_default();
            *granted = sent.plus(timing.lease).max(*granted);
        }
    }

    /// Commits what is durable on this node and on every node that is waited for (V1).
    fn try_commit(&mut self) {
        let own_disk_only = self.has(Mutant::AcknowledgeOnOwnDisk);
        let commit_when_bare = self.has(Mutant::CommitInBareView);
        let records_acks = !self.has(Mutant::AcknowledgedForgotten);
        let conflicted = self.is_conflicted();
        let Role::Primary(primary) = &mut self.role else {
            return;
        };
        let Some(view) = &self.view else { return };
        // Requires a view that can acknowledge, no view being stored, and expired leases (V5).
        let can_commit = (view.can_acknowledge() || commit_when_bare) && !conflicted;
        if self.storing.is_some() || !can_commit || self.now < primary.serve_after {
            return;
        }
        let durable = if own_disk_only {
            self.log.durable()
        } else {
            primary.durable_on_all(self.log.durable())
        };
        if durable <= self.commit || durable < primary.open_index {
            return;
        }
        assert!(
            view.alone || !primary.wait_for.is_empty() || commit_when_bare,
            "a view that can acknowledge has nodes to wait for (V1)"
        );
        self.commit = durable;
        primary.progress_at = self.now;
        primary.serving_since.get_or_insert(self.now);
        self.outbox.committed(&self.log, durable, &mut self.outputs);
        self.outputs.push(Output::Commit(durable));
        for peer in primary.peers.values() {
            // A released entry's epoch is unknown, so the older record is kept in that case.
            let held = self.log.position_at(peer.durable.min(durable));
            if let Some(held) = held.filter(|_| records_acks) {
                let known = self.acknowledged.entry(peer.node.clone()).or_default();
                *known = held.max(*known);
            }
        }
        self.extend_limits();
        self.notify_forwarders();
    }

    /// Adds the awaited nodes that are in sync to the complete set (V4).
    fn update_complete_set(&mut self) {
        let skip_opening = self.has(Mutant::CompleteWithPartialLog);
        let unawaited = self.has(Mutant::PendingStandbyIgnored);
        let Role::Primary(primary) = &mut self.role else {
            return;
        };
        let Some(view) = &self.view else { return };
        let required = if skip_opening {
            self.commit
        } else {
            primary.open_index.max(self.commit)
        };
        // A view that cannot acknowledge commits nothing new, so every follower counts as awaited.
        let bare = !view.can_acknowledge() || unawaited;
        for peer in primary.peers.values() {
            if peer.durable >= required && (bare || primary.wait_for.contains(&peer.node)) {
                primary.complete.insert(peer.node.clone());
            }
        }
    }

    /// Updates each stream's limit: the whole log for awaited nodes, the commit index for the
    /// others (V1).
    pub(super) fn extend_limits(&mut self) {
        let last = self.log.last().index;
        let commit = self.commit;
        let Role::Primary(primary) = &mut self.role else {
            return;
        };
        let Some(view) = &self.view else { return };
        let bare = !view.can_acknowledge();
        for (session, peer) in &mut primary.peers {
            if peer.in_snapshot {
                continue;
            }
            let all = bare || primary.wait_for.contains(&peer.node);
            let limit = (if all { last } else { commit }, commit);
            if limit != peer.limit {
                peer.limit = limit;
                let (upto, commit) = limit;
                self.outputs.push(Output::Limit {
                    session: *session,
                    upto,
                    commit,
                });
            }
        }
    }

    // === timers ===

    pub(super) fn primary_tick(&mut self) {
        self.try_commit();
        self.update_complete_set();
        self.answer_reads();
        let last = self.log.last().index;
        let Timing {
            heartbeat, lease, ..
        } = self.timing;
        let now = self.now;
        let commit = self.commit;
        self.record_primacy();
        let Role::Primary(primary) = &mut self.role else {
            return;
        };
        let streaming = primary.peers.values().filter(|peer| !peer.in_snapshot);
        let followers = streaming.map(|peer| (&peer.node, peer.limit.0, peer.durable));
        self.latencies
            .observe(last, self.log.durable(), followers, now);
        if last <= commit {
            primary.progress_at = now;
        }
        if now < primary.heartbeat_due {
            return;
        }
        primary.heartbeat_due = now.plus(heartbeat);
        // A reply that arrives after the lease length grants nothing.
        primary
            .heartbeats_sent
            .retain(|_, sent| now.since(*sent) < lease);
        let followers: Vec<_> = primary.peers.keys().copied().collect();
        self.send_heartbeat(&followers);
    }

    /// Sends the next heartbeat on these connections.
    pub(super) fn send_heartbeat(&mut self, sessions: &[SessionId]) {
        let (now, epoch, commit) = (self.now, self.epoch(), self.commit);
        let Role::Primary(primary) = &mut self.role else {
            return;
        };
        primary.heartbeat_sequence += 1;
        let sequence = primary.heartbeat_sequence;
        primary.heartbeats_sent.insert(sequence, now);
        let heartbeat = Message::Heartbeat {
            epoch,
            sequence,
            commit,
            stuck: now.since(primary.progress_at),
            age: self.freshness.age(commit, now).unwrap_or(Micros(u64::MAX)),
        };
        let send = |session: &SessionId| Output::Send(*session, heartbeat.clone());
        self.outputs.extend(sessions.iter().map(send));
    }

    /// When the next [`super::Input::Tick`] is needed.
    #[must_use]
    pub fn next_deadline(&self) -> Micros {
        match &self.role {
            Role::Primary(primary) if self.now < primary.serve_after => {
                primary.heartbeat_due.min(primary.serve_after)
            }
            Role::Primary(primary) => primary.heartbeat_due,
            Role::Follower(_) | Role::Subscriber(_) | Role::Idle => {
                self.now.plus(self.timing.heartbeat)
            }
        }
    }
}

impl Primary {
    /// Removes the pending reads. The caller must answer or refuse them.
    pub fn take_reads(&mut self) -> BTreeSet<ReadTicket> {
        std::mem::take(&mut self.reads).into_keys().collect()
    }

    /// The highest index that is durable on this node and on every awaited node.
    pub fn durable_on_all(&self, own: Index) -> Index {
        let theirs = self.wait_for.iter().map(|node| self.durable_on(node)).min();
        theirs.map_or(own, |theirs| theirs.min(own))
    }

    /// The durable index that `node` reported on its current connection.
    pub fn durable_on(&self, node: &NodeId) -> Index {
        self.peers
            .values()
            .find(|peer| peer.node == *node)
            .map_or(Index(0), |peer| peer.durable)
    }

    /// Whether the primary has stepped down and every synchronous node has its whole log, so that a
    /// promotion loses no entry, acknowledged or not (V8).
    pub fn drained(&self, last: Index, view: &View) -> bool {
        self.stepped_down
            && view
                .synchronous
                .iter()
                .all(|node| self.durable_on(node) >= last)
    }
}
