//! Converts a node's report from its protobuf form to the core's type.

mod bounds;

use jiff::Timestamp;
use standby_api::reasons::SiteReason;
use standby_control::{ConvertError, v1};
use standby_core::{ClusterId, Epoch, Index, Micros, NodeId, Position, View, ViewError};
use standby_operator_core::model::{
    CpuPressure, FeedReport, FeedState, KvHash, LinkLoss, LinkState, MtuProbes, NodeReport,
    NodeRole, Peer, Pressure, PrimaryLink, ScrubFinding, ScrubPass, ScrubReport, SiteSubscriber,
    StorageReport, Subscription, Superseded, UsersReport, WriteStall,
};

/// A malformed report.
#[derive(Debug, thiserror::Error)]
pub enum ReportError {
    /// The report does not identify its node.
    #[error("report: node is missing")]
    NoNode,
    /// A field is invalid.
    #[error("report: {0}")]
    Part(#[from] ConvertError),
    /// A field is beyond what any node reports.
    #[error("report: {0} is too large")]
    TooLarge(&'static str),
    /// The node's view is one that no operator records.
    #[error("report: the view breaks a rule: {0}")]
    View(#[from] ViewError),
}

/// Converts a report that was received at `at` from the pod with UID `pod_uid`.
pub fn report(
    mut report: v1::Report,
    pod_uid: &str,
    at: Micros,
) -> Result<NodeReport, ReportError> {
    bounds::check(&report)?;
    bounds::cap_amounts(&mut report);
    let view = report.view.take().map(View::try_from).transpose()?;
    view.as_ref().map(View::check).transpose()?;
    let role = match report.role() {
        v1::Role::Unspecified => NodeRole::Unassigned,
        v1::Role::Follower => NodeRole::Follower,
        v1::Role::Primary => NodeRole::Primary,
        v1::Role::Restarted => NodeRole::Restarted,
        v1::Role::SteppedDown => NodeRole::SteppedDown,
    };
    Ok(NodeReport {
        at,
        storage: take_storage(&mut report),
        pod_uid: pod_uid.to_owned(),
        node: report.node.ok_or(ReportError::NoNode)?.try_into()?,
        cluster_id: ClusterId(report.cluster_id),
        run: report.run,
        role,
        // Match the recorded form, which keeps data loss in an annotation and not in the view.
        view: view.map(View::without_loss),
        last: Position::new(Epoch(report.log_last_epoch), Index(report.log_last_index)),
        last_write_ms: report.last_write_unix_ms,
        durable: Index(report.durable_index),
        commit: Index(report.commit_index),
        applied: Index(report.applied_index),
        serving: report.serving,
        drained: report.drained,
        wants_switchover: report.wants_handover,
        peers: report
            .peers
            .into_iter()
            .map(peer)
            .collect::<Result<_, _>>()?,
        link: report.primary_link.as_ref().map(link),
        stall: report.write_stall.map(stall).transpose()?,
        sync_latency: report.sync_latency.map(Into::into),
        pressure: report.pressure.map_or_default(pressure),
        refusal: report.doubt,
        refuses_view: report.doubts_view,
        log_unconfirmed: report.log_unconfirmed,
        wants_switchover_to: Some(report.wants_switchover_to).filter(|to| !to.is_empty()),
        disk_total_bytes: report.disk_total_bytes,
        disk_free_bytes: report.disk_free_bytes,
        disk_full: report.disk_full,
        quota_reached: report.quota_reached,
        memory_full: report.memory_full.then_some(report.memory_limit_bytes),
        received_bytes: report.received_bytes,
        applying: Micros::from_millis(report.applying_ms),
        syncing: Micros::from_millis(report.syncing_ms),
        level_max: report.level_max,
        level: report.level,
        has_holes: report.has_holes,
        forwards: report.forwards,
        refused_command: Some(report.refused).filter(|why| !why.is_empty()),
        feed: feed(report.feed.unwrap_or_default(), report.committed_bytes),
    })
}

fn pressure(pressure: v1::Pressure) -> Pressure {
    let link = |link: v1::LinkLoss| LinkLoss {
        peer: link.peer,
        sent: link.sent,
        lost: link.lost,
        lossy_for: Micros(link.lossy_for_us),
    };
    let probes = |probes: v1::MtuProbes| MtuProbes {
        peer: probes.peer,
        arrived: probes.arrived,
        lost: probes.lost,
    };
    let starved =
        |relay: &v1::StarvedRelay| Some((relay.address.parse().ok()?, relay.wants_bypass));
    Pressure {
        cpu: pressure.cpu.map(|cpu| CpuPressure {
            limit: Some(cpu.limit).filter(|limit| *limit > 0),
            used: cpu.used,
            host_idle: cpu.host_idle,
            throttled_for: Micros(cpu.throttled_for_us),
            starved_for: Micros(cpu.starved_for_us),
        }),
        links: pressure.links.into_iter().map(link).collect(),
        mtu_probes: pressure.mtu_probes.into_iter().map(probes).collect(),
        traffic_bytes_per_second: pressure.traffic_bytes_per_second,
        is_crowded: pressure.crowded,
        longest_read_wait: Micros(pressure.longest_read_wait_us),
        starved_relays: pressure.starved_relays.iter().filter_map(starved).collect(),
    }
}

fn take_storage(report: &mut v1::Report) -> StorageReport {
    let zeo = report.zeo.take().unwrap_or_default();
    StorageReport {
        inodes_low: report.inodes_low,
        quota_used_percent: report.quota_used_percent,
        tenant_full: report.tenant_full,
        tenant_lacks_memory: report.tenant_lacks_memory,
        data_bytes: report.data_bytes,
        blob_bytes: report.blob_bytes,
        memory_needed_bytes: report.memory_needed_bytes,
        memory_limit_bytes: Some(report.memory_limit_bytes).filter(|bytes| *bytes > 0),
        importing: zeo.importing,
        mirroring: report.mirroring,
        written_since_restore: report.written_since_restore,
        pack_failure: Some(zeo.pack_failure).filter(|why| !why.is_empty()),
        tid_ahead_seconds: zeo.tid_ahead_seconds,
        scrub: report.scrub.take().map(scrub),
        users: report.users.take().map(|users| UsersReport {
            applied: users.applied,
            failure: Some(users.failure).filter(|why| !why.is_empty()),
            checks_credentials: users.checks_credentials,
            later_credentials: users.later_credentials.map(Into::into),
        }),
    }
}

fn scrub(scrub: v1::ScrubReport) -> ScrubReport {
    let finding = |v1::ScrubFinding { file, problem }| ScrubFinding { file, problem };
    ScrubReport {
        pass: scrub.pass.map(|pass| ScrubPass {
            verified_bytes: pass.verified_bytes,
            total_bytes: pass.total_bytes,
        }),
        answered: scrub.answered,
        last_clean: timestamp(scrub.last_clean_unix),
        findings: scrub.findings.into_iter().map(finding).collect(),
        damage_id: scrub.damage_id,
        failure: Some(scrub.failure).filter(|why| !why.is_empty()),
        proposed_revision: scrub.proposed_revision,
        hash: scrub.hash.map(|hash| KvHash {
            revision: hash.revision,
            compacted: hash.compacted,
            hash: hash.hash,
        }),
    }
}

fn feed(feed: v1::FeedReport, committed_bytes: u64) -> FeedReport {
    let remote = feed
        .subscribers
        .into_iter()
        .filter(|subscriber| !subscriber.site.is_empty());
    let sites = remote.map(|subscriber| SiteSubscriber {
        site: subscriber.site,
        lag_bytes: subscriber.lag_bytes,
        in_snapshot: subscriber.in_snapshot,
        certificate_expires: timestamp(subscriber.certificate_expires_unix),
    });
    FeedReport {
        subscription: feed.subscription.map(subscription),
        committed_bytes,
        sites: sites.collect(),
        superseded_by: feed.superseded_by.map(|by| Superseded {
            site: by.site,
            epoch: Epoch(by.epoch),
        }),
    }
}

/// Zero means that the node does not know.
fn timestamp(unix_seconds: i64) -> Option<Timestamp> {
    let seconds = Some(unix_seconds).filter(|seconds| *seconds > 0)?;
    Timestamp::from_second(seconds).ok()
}

fn subscription(feed: v1::Subscription) -> Subscription {
    Subscription {
        state: match feed.state() {
            v1::FeedState::Connecting => FeedState::Connecting,
            v1::FeedState::Streaming => FeedState::Streaming,
            v1::FeedState::Resyncing => FeedState::Resyncing,
        },
        failure: feed_failure(feed.failure()),
        source: feed.source,
        lag: Micros::from_millis(feed.lag_ms),
        lag_unknown: feed.lag_unknown,
        lag_bytes: feed.lag_bytes,
        attached: feed.attached,
        readable: feed.readable,
        failure_message: feed.failure_message,
        certificate_expires: timestamp(feed.certificate_expires_unix),
    }
}

fn feed_failure(failure: v1::FeedFailure) -> Option<SiteReason> {
    Some(match failure {
        v1::FeedFailure::None => return None,
        v1::FeedFailure::Unreachable => SiteReason::SourceUnreachable,
        v1::FeedFailure::Behind => SiteReason::SourceBehind,
        v1::FeedFailure::Diverged => SiteReason::Diverged,
        v1::FeedFailure::OtherCluster | v1::FeedFailure::OtherInterface => SiteReason::ForeignFeed,
        v1::FeedFailure::NewerFormat => SiteReason::NewerFormat,
        v1::FeedFailure::SiteNotListed => SiteReason::SiteNotListed,
        v1::FeedFailure::NoCredential => SiteReason::SecretMissing,
        v1::FeedFailure::CertificateRejected => SiteReason::CertificateRejected,
        v1::FeedFailure::CertificateExpired => SiteReason::CertificateExpired,
    })
}

#[allow(clippy::cast_precision_loss, reason = "phi values are small")]
fn peer(peer: v1::PeerReport) -> Result<Peer, ReportError> {
    Ok(Peer {
        node: peer.node.ok_or(ReportError::NoNode)?.try_into()?,
        connected: peer.connected,
        durable: Index(peer.durable_index),
        silent: Micros::from_millis(peer.silent_ms),
        phi: peer.phi_milli as f64 / 1_000.0,
        awaited: peer.awaited,
        complete: peer.complete,
        in_snapshot: peer.in_snapshot,
        lag_bytes: peer.lag_bytes,
        latency: peer.latency.map(Into::into),
    })
}

#[allow(clippy::cast_precision_loss, reason = "phi values are small")]
fn link(link: &v1::PrimaryLink) -> PrimaryLink {
    PrimaryLink {
        state: match link.state() {
            v1::LinkState::Unspecified => LinkState::Unknown,
            v1::LinkState::Up => LinkState::Up,
            v1::LinkState::Silent => LinkState::Silent,
            v1::LinkState::Refused => LinkState::Refused,
            v1::LinkState::NotPrimary => LinkState::NotPrimary,
        },
        silent: Micros::from_millis(link.silent_ms),
        phi: link.phi_milli as f64 / 1_000.0,
        commits_stuck: Micros::from_millis(link.commits_stuck_ms),
    }
}

fn stall(stall: v1::WriteStall) -> Result<WriteStall, ReportError> {
    let nodes: Result<Vec<NodeId>, ConvertError> =
        stall.nodes.into_iter().map(TryInto::try_into).collect();
    Ok(WriteStall {
        waiting: Micros::from_millis(stall.waiting_ms),
        local_disk: stall.local_disk,
        nodes: nodes?,
    })
}

#[cfg(test)]
mod tests;
