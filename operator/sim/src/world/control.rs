//! A node's control sessions, which receive commands from operators and send them reports. Mirrors
//! `node/src/control`.

use std::collections::hash_map::DefaultHasher;
use std::hash::{Hash, Hasher};

use standby_core::replica::{
    Digest, Input, LinkState as Link, PeerStatus, RefusalReason, RoleKind, SessionId,
};
use standby_core::{ClusterId, Micros, View};
use standby_interface::StateMachine;
use standby_operator_core::model::{
    FeedReport, LinkState, NodeReport, NodeRole, Peer, Pressure, PrimaryLink, StorageReport,
    Subscription, WriteStall,
};

use super::{Command, Event, NodeEvent, Packet, ProcRef, Push, World};
use crate::invariants;
use crate::net::{ConnId, End};
use crate::time::{MS, Time};
use crate::workload::Workload;

/// Minimum interval between unsolicited reports.
const REPORT_INTERVAL_MIN: Time = 5 * MS;

impl<W: Workload> World<W> {
    /// Handles a packet addressed to a node.
    pub fn on_node_packet(&mut self, proc: ProcRef, conn: ConnId, packet: Packet) {
        match packet {
            Packet::Core(message) => self.step(proc, Input::Message(SessionId(conn), message)),
            Packet::FeedRequest(request) => self.on_feed_request(proc, conn, request),
            Packet::FeedReply(reply) => self.on_feed_reply(proc, conn, reply),
            Packet::Snapshot(snapshot) => self.install_snapshot(proc, conn, snapshot),
            Packet::Command(command) => W::on_command(self, proc, conn, command),
            Packet::Report(..) | Packet::Fin => {}
        }
    }

    /// Registers an operator's new session and sends it a report.
    pub fn open_control_session(&mut self, proc: ProcRef, conn: ConnId) {
        if let Some(process) = self.proc_mut(proc) {
            process.controls.push(conn);
        }
        self.report_to(proc, conn, 0);
    }

    /// Executes a command and answers it with a report.
    pub fn on_command(&mut self, proc: ProcRef, conn: ConnId, command: Command) {
        let sequence = match command {
            Command::Ping(sequence) => sequence,
            Command::Push(sequence, push) => {
                self.apply_push(proc, &push);
                sequence
            }
            Command::StepDown(sequence, epoch) => {
                self.step(proc, Input::StepDown(epoch));
                sequence
            }
        };
        self.report_to(proc, conn, sequence);
    }

    /// Stores the pushed addresses and sources, and passes the pushed view to the replication core.
    pub fn apply_push(&mut self, proc: ProcRef, push: &Push) {
        invariants::never_promoted::relied_on(self, &push.await_nodes);
        let epoch = self.proc(proc).map(|process| process.replica.epoch());
        if push
            .view
            .as_ref()
            .is_none_or(|view| Some(view.epoch) >= epoch)
        {
            self.configure_feed(proc, push.feed.as_ref());
        }
        if let Some(process) = self.proc_mut(proc) {
            process.peers.clone_from(&push.peers);
            let at = process.volume;
            self.volumes[at].durable.peers.clone_from(&push.peers);
        }
        if let Some(view) = &push.view {
            let input = Input::View {
                view: view.clone(),
                await_nodes: push.await_nodes.clone(),
                previous_stopped: push.previous_stopped,
            };
            self.step(proc, input);
        }
    }

    fn report_to(&mut self, proc: ProcRef, conn: ConnId, in_reply_to: u64) {
        let Some(side) = self.side_of(conn, End::Node(proc)) else {
            return;
        };
        if let Some(report) = self.build_report(proc) {
            self.send(conn, side, Packet::Report(in_reply_to, Box::new(report)));
        }
    }

    /// Schedules an unsolicited report if something that the operator acts on may have changed.
    pub(super) fn consider_report(&mut self, proc: ProcRef, status_changed: bool) {
        let now = self.now;
        let Some(process) = self.proc_mut(proc) else {
            return;
        };
        let view = process.replica.view();
        let cannot_acknowledge =
            !process.never_promoted && view.is_none_or(|view| !view.can_acknowledge());
        if process.report_scheduled
            || !(status_changed || cannot_acknowledge || process.replica.has_pending_progress())
        {
            return;
        }
        if now < process.next_report_at && !cannot_acknowledge {
            process.report_scheduled = true;
            let after = process.next_report_at - now;
            self.schedule(after, Event::Node(proc, NodeEvent::Publish));
            return;
        }
        self.report_if_changed(proc);
    }

    /// Sends a report to every operator if the digest has changed.
    pub(super) fn report_if_changed(&mut self, proc: ProcRef) {
        let now = self.now;
        let full = self
            .proc(proc)
            .is_some_and(|process| self.volumes[process.volume].full);
        let Some(process) = self.proc_mut(proc) else {
            return;
        };
        process.report_scheduled = false;
        process.next_report_at = now + REPORT_INTERVAL_MIN;
        let status = process.replica.status(process.clock.at(now));
        let alive = match &status.primary_link {
            Some(link) => link.state == Link::Up,
            None => status.serving,
        };
        if alive {
            process.primary_unreachable_since = None;
        } else {
            process.primary_unreachable_since.get_or_insert(now);
        }
        let subscription = process.reported_subscription(now);
        let digest = digest(
            &Digest::of(&status, full),
            subscription,
            process.terminating.is_some(),
        );
        if process.digest == digest {
            return;
        }
        process.digest = digest;
        for conn in process.controls.clone() {
            self.report_to(proc, conn, 0);
        }
    }

    fn build_report(&self, proc: ProcRef) -> Option<NodeReport> {
        let process = self.proc(proc)?;
        let status = process.replica.status(process.clock.at(self.now));
        let full = self.volumes[process.volume].full;
        Some(NodeReport {
            at: Micros(0),
            pod_uid: String::new(),
            node: process.node.clone(),
            cluster_id: ClusterId(self.profile.cluster_id.clone()),
            run: process.run.to_string(),
            role: match status.role {
                RoleKind::Unassigned => NodeRole::Unassigned,
                RoleKind::Follower => NodeRole::Follower,
                RoleKind::Primary => NodeRole::Primary,
                RoleKind::Restarted => NodeRole::Restarted,
                RoleKind::SteppedDown => NodeRole::SteppedDown,
            },
            last: status.last,
            durable: status.durable,
            commit: status.commit,
            applied: process.applied().index,
            serving: status.serving,
            drained: status.drained,
            wants_switchover: process.terminating.is_some(),
            wants_switchover_to: None,
            peers: status.peers.iter().map(peer).collect(),
            link: status.primary_link.as_ref().map(primary_link),
            stall: status.write_stall.as_ref().map(|stall| WriteStall {
                waiting: millis(stall.waiting),
                local_disk: stall.local_disk,
                nodes: stall.nodes.clone(),
            }),
            refusal: status.refusal.as_ref().map_or_default(ToString::to_string),
            refuses_view: status
                .refusal
                .as_ref()
                .is_some_and(RefusalReason::is_about_view),
            log_unconfirmed: status.log_unconfirmed,
            last_write_ms: None,
            disk_total_bytes: 1 << 30,
            disk_free_bytes: if full { 0 } else { 1 << 29 },
            disk_full: full,
            quota_reached: false,
            memory_full: None,
            storage: StorageReport::default(),
            received_bytes: 0,
            level_max: 0,
            level: 0,
            has_holes: process.state.has_holes(),
            forwards: false,
            refused_command: None,
            feed: FeedReport {
                subscription: process.reported_subscription(self.now),
                ..FeedReport::default()
            },
            sync_latency: status.sync_latency,
            pressure: Pressure::default(),
            applying: Micros(0),
            syncing: Micros(0),
            view: status.view.map(View::without_loss),
        })
    }
}

/// Rounds a duration down to the precision of the control protocol.
fn millis(span: Micros) -> Micros {
    Micros::from_millis(span.as_millis())
}

#[allow(clippy::cast_precision_loss, reason = "a small number")]
fn primary_link(link: &standby_core::replica::PrimaryLink) -> PrimaryLink {
    PrimaryLink {
        state: match link.state {
            Link::Up => LinkState::Up,
            Link::Silent => LinkState::Silent,
            Link::Refused => LinkState::Refused,
            Link::NotPrimary => LinkState::NotPrimary,
        },
        silent: millis(link.silent),
        phi: link.phi_milli as f64 / 1_000.0,
        commits_stuck: millis(link.stuck),
    }
}

#[allow(clippy::cast_precision_loss, reason = "a small number")]
fn peer(peer: &PeerStatus) -> Peer {
    Peer {
        node: peer.node.clone(),
        connected: peer.session.is_some(),
        durable: peer.durable,
        silent: millis(peer.silent),
        phi: peer.phi_milli as f64 / 1_000.0,
        awaited: peer.awaited,
        complete: peer.complete,
        in_snapshot: peer.in_snapshot,
        lag_bytes: 0,
        latency: peer.latency,
    }
}

/// Hash of the facts whose change triggers a report.
fn digest(replica: &Digest, subscription: Option<Subscription>, terminating: bool) -> u64 {
    let mut hash = DefaultHasher::new();
    if let Some(feed) = subscription {
        let failure = feed.failure.as_ref().map(std::mem::discriminant);
        let state = std::mem::discriminant(&feed.state);
        (state, feed.source, feed.attached, failure).hash(&mut hash);
    }
    (replica, terminating).hash(&mut hash);
    hash.finish()
}
