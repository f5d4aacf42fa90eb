//! Builds the node's reports to the operator.

use std::sync::atomic::Ordering;

use standby_control::v1;
use standby_core::Epoch;
use standby_core::replica::{
    LinkState, PeerStatus, PrimaryLink, RefusalReason, RoleKind, Status as CoreStatus,
};
use standby_interface::{UsersStatus, ZeoStatus, budget};
use standby_store::log::LogReader;

use super::Session;
use crate::limits::STALL_REPORT_MS;
use crate::limits::STARVED_RELAYS_MAX;

impl Session {
    fn pressure(&self) -> Option<v1::Pressure> {
        let starved = self
            .bypasses
            .starved_relays()
            .into_iter()
            .take(STARVED_RELAYS_MAX);
        let starved = starved.map(|(address, relay)| v1::StarvedRelay {
            address: address.to_string(),
            wants_bypass: relay.wants_bypass,
        });
        let read_wait = budget::longest_published_wait().as_micros();
        Some(v1::Pressure {
            longest_read_wait_us: u64::try_from(read_wait).unwrap_or(u64::MAX),
            starved_relays: starved.collect(),
            ..self.shared.pressure.report()?
        })
    }

    /// The target of a client's switchover request, if it was made in the current epoch.
    fn wants_switchover_to(&self, status: &CoreStatus) -> String {
        let request = self.shared.clients.wants_switchover.lock().clone();
        let is_current = |(epoch, _): &(Epoch, String)| {
            status.view.as_ref().map(|view| view.epoch) == Some(*epoch)
        };
        let request = request.filter(is_current);
        request.map_or_default(|(_, name)| name)
    }

    /// Whether the state has moved on from the restore that filled the volume. An entry that is not applied
    /// yet, as after a restart, may be an acknowledged write.
    fn written_since_restore(&self) -> Option<bool> {
        let restored = self.shared.setup.restored_mark?;
        // The mark is read last, so it covers every entry that counts as applied.
        let is_applied = self.shared.applied() >= self.log.last().index;
        let mark = self.shared.state.mark.load(Ordering::Relaxed);
        (mark > restored || (mark == restored && is_applied)).then_some(mark > restored)
    }

    /// Builds a report. `answers` is the sequence number of the command being answered, or 0.
    pub(super) fn build_report(&self, answers: u64, status: &CoreStatus) -> v1::Report {
        let number = |value: &std::sync::atomic::AtomicU64| value.load(Ordering::Relaxed);
        let if_long = |ms: u64| if ms >= STALL_REPORT_MS { ms } else { 0 };
        let memory = &self.shared.memory;
        let interface = &self.shared.interface;
        let memory_full = memory.full.load(Ordering::Relaxed);
        let inodes = *self.shared.disk.inodes.lock();
        let refusal = status.refusal.as_ref();
        let peers = status.peers.iter();
        v1::Report {
            answers,
            node: Some((&self.node).into()),
            cluster_id: self.cluster_id.0.clone(),
            run: self.run.clone(),
            role: role(status.role).into(),
            view: status.view.as_ref().map(Into::into),
            log_first: status.first.0,
            log_last_index: status.last.index.0,
            log_last_epoch: status.last.epoch.0,
            durable_index: status.durable.0,
            commit_index: status.commit.0,
            applied_index: self.shared.applied().0,
            serving: status.serving,
            drained: status.drained,
            wants_handover: self.shared.process.terminating.load(Ordering::Relaxed),
            peers: peers.map(|peer| peer_report(peer, &self.log)).collect(),
            primary_link: status.primary_link.as_ref().map(primary_link),
            write_stall: status.write_stall.as_ref().map(|stall| v1::WriteStall {
                waiting_ms: stall.waiting.as_millis(),
                local_disk: stall.local_disk,
                nodes: stall.nodes.iter().map(Into::into).collect(),
            }),
            sync_latency: status.sync_latency.map(Into::into),
            pressure: self.pressure(),
            doubt: refusal.map_or_default(ToString::to_string),
            disk_total_bytes: number(&self.shared.disk.total_bytes),
            disk_free_bytes: number(&self.shared.disk.free_bytes),
            disk_full: self.shared.disk.is_full.load(Ordering::Relaxed),
            disk_total_inodes: inodes.total,
            disk_free_inodes: inodes.free,
            inodes_low: inodes.are_low(),
            zeo: interface.zeo.lock().clone().map(zeo_report),
            version: env!("CARGO_PKG_VERSION").into(),
            view_stored_ago_ms: status.view_stored_for.as_millis(),
            serving_ago_ms: status.serving_for.as_millis(),
            doubts_view: refusal.is_some_and(RefusalReason::is_about_view),
            wants_switchover_to: self.wants_switchover_to(status),
            quota_reached: memory_full || interface.quota_reached.load(Ordering::Relaxed),
            memory_full,
            memory_limit_bytes: memory.limit.unwrap_or(0),
            memory_needed_bytes: number(&memory.needed_limit_bytes),
            memory_state_bytes: number(&memory.state_bytes),
            log_unconfirmed: status.log_unconfirmed,
            applying_ms: if_long(self.shared.state.applying.running_ms()),
            syncing_ms: if_long(self.shared.log.syncing.running_ms()),
            level_max: self.shared.setup.capabilities.level_max,
            level: self.shared.level(),
            archive: None,
            mirror: None,
            users: Some(users_report(self.shared.control.users.status())),
            mirroring: (self.mirror.is_mirroring)(),
            scrub: Some(self.shared.scrub.report.lock().clone()),
            quota_used_percent: interface.quota_used_percent.load(Ordering::Relaxed),
            tenant_full: interface.tenant_full.load(Ordering::Relaxed),
            tenant_lacks_memory: interface.tenant_lacks_memory.load(Ordering::Relaxed),
            data_bytes: number(&self.shared.state.disk_bytes),
            blob_bytes: *self.shared.disk.blob_bytes.lock(),
            last_write_unix_ms: self.log.last_clock().map(|clock| clock.unix_ms),
            written_since_restore: self.written_since_restore(),
            has_holes: self.shared.state.has_holes.load(Ordering::Relaxed),
            refused: String::new(),
            feed: super::feed::report(&self.shared),
            received_bytes: number(&self.shared.peers.from_primary_bytes),
            committed_bytes: number(&self.shared.state.applied_bytes),
            forwards: interface.forwards.load(Ordering::Relaxed) && self.shared.is_readable(),
        }
    }
}

fn users_report(status: UsersStatus) -> v1::UsersReport {
    v1::UsersReport {
        applied: status.applied,
        failure: status.failure.unwrap_or_default(),
        checks_credentials: true,
        later_credentials: status.later_credentials.as_ref().map(Into::into),
    }
}

fn zeo_report(status: ZeoStatus) -> v1::ZeoReport {
    v1::ZeoReport {
        importing: status.importing,
        pack_failure: status.pack_failure.unwrap_or_default(),
        tid_ahead_seconds: status.tid_ahead_seconds,
    }
}

fn role(kind: RoleKind) -> v1::Role {
    match kind {
        RoleKind::Unassigned => v1::Role::Unspecified,
        RoleKind::Follower => v1::Role::Follower,
        RoleKind::Primary => v1::Role::Primary,
        RoleKind::Restarted => v1::Role::Restarted,
        RoleKind::SteppedDown => v1::Role::SteppedDown,
    }
}

fn primary_link(link: &PrimaryLink) -> v1::PrimaryLink {
    v1::PrimaryLink {
        state: match link.state {
            LinkState::Up => v1::LinkState::Up,
            LinkState::Silent => v1::LinkState::Silent,
            LinkState::Refused => v1::LinkState::Refused,
            LinkState::NotPrimary => v1::LinkState::NotPrimary,
        }
        .into(),
        silent_ms: link.silent.as_millis(),
        phi_milli: link.phi_milli,
        commits_stuck_ms: link.stuck.as_millis(),
    }
}

fn peer_report(peer: &PeerStatus, log: &LogReader) -> v1::PeerReport {
    v1::PeerReport {
        node: Some((&peer.node).into()),
        connected: peer.session.is_some(),
        durable_index: peer.durable.0,
        silent_ms: peer.silent.as_millis(),
        phi_milli: peer.phi_milli,
        awaited: peer.awaited,
        complete: peer.complete,
        in_snapshot: peer.in_snapshot,
        lag_bytes: log.bytes_after(peer.durable),
        latency: peer.latency.map(Into::into),
    }
}
