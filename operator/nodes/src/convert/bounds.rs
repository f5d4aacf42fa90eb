//! Bounds the values in a report. A tenant controls its nodes, so the planner must be able to compute
//! with anything that gets past this module.

use standby_control::v1;

use super::ReportError;
use crate::limits::{
    REPORT_DURATION_MAX, REPORT_LIST_MAX, REPORT_NAME_BYTES_MAX, REPORT_POSITION_LIMIT,
    REPORT_SIZE_MAX,
};

/// Refuses positions, names and lists that are larger than any real node reports. They are not capped,
/// because a capped value could make a faulty node look valid.
pub(super) fn check(report: &v1::Report) -> Result<(), ReportError> {
    let view = report.view.as_ref();
    let feed = report.feed.as_ref();
    let scrub = report.scrub.as_ref();
    let stall = report.write_stall.as_ref();
    let pressure = report.pressure.as_ref();
    let require = |field, holds: bool| holds.then_some(()).ok_or(ReportError::TooLarge(field));

    let superseding = feed.and_then(|feed| feed.superseded_by.as_ref());
    let mut positions = vec![
        report.log_last_epoch,
        report.log_last_index,
        report.durable_index,
        report.commit_index,
        report.applied_index,
    ];
    positions.extend(view.map(|view| view.epoch));
    positions.extend(superseding.map(|site| site.epoch));
    positions.extend(report.peers.iter().map(|peer| peer.durable_index));
    let highest = positions.into_iter().max().unwrap_or_default();
    require("an epoch or index", highest < REPORT_POSITION_LIMIT)?;

    let lengths = [
        Some(report.peers.len()),
        stall.map(|stall| stall.nodes.len()),
        pressure.map(|pressure| pressure.links.len().max(pressure.mtu_probes.len())),
        pressure.map(|pressure| pressure.starved_relays.len()),
        scrub.map(|scrub| scrub.findings.len().max(scrub.answered.len())),
        feed.map(|feed| feed.subscribers.len()),
    ];
    let longest = lengths.into_iter().flatten().max().unwrap_or_default();
    require("a list", longest <= REPORT_LIST_MAX)?;

    let in_view = view.into_iter().flat_map(|view| {
        let standbys = view.synchronous.iter().chain(&view.complete);
        view.primary.iter().chain(standbys)
    });
    let peers = report.peers.iter().flat_map(|peer| &peer.node);
    let nodes = report.node.iter().chain(in_view).chain(peers);
    let mut names = nodes.flat_map(|node| [&node.name, &node.volume]).chain([
        &report.cluster_id,
        &report.run,
        &report.version,
    ]);
    require(
        "a name",
        names.all(|name| name.len() <= REPORT_NAME_BYTES_MAX),
    )
}

/// Caps sizes, durations and counts, for which any huge value means the same.
pub(super) fn cap_amounts(report: &mut v1::Report) {
    let mut sizes = vec![
        &mut report.disk_total_bytes,
        &mut report.disk_free_bytes,
        &mut report.memory_limit_bytes,
        &mut report.memory_needed_bytes,
        &mut report.received_bytes,
        &mut report.data_bytes,
        &mut report.committed_bytes,
    ];
    let mut durations = vec![&mut report.applying_ms, &mut report.syncing_ms];
    for peer in &mut report.peers {
        sizes.push(&mut peer.lag_bytes);
        durations.extend([&mut peer.silent_ms, &mut peer.phi_milli]);
    }
    if let Some(link) = &mut report.primary_link {
        durations.extend([
            &mut link.silent_ms,
            &mut link.phi_milli,
            &mut link.commits_stuck_ms,
        ]);
    }
    durations.extend(
        report
            .write_stall
            .as_mut()
            .map(|stall| &mut stall.waiting_ms),
    );
    durations.extend(report.zeo.as_mut().map(|zeo| &mut zeo.tid_ahead_seconds));
    if let Some(pressure) = &mut report.pressure {
        sizes.push(&mut pressure.traffic_bytes_per_second);
    }
    if let Some(pass) = report.scrub.as_mut().and_then(|scrub| scrub.pass.as_mut()) {
        sizes.extend([&mut pass.verified_bytes, &mut pass.total_bytes]);
    }
    if let Some(feed) = &mut report.feed {
        sizes.extend(
            feed.subscribers
                .iter_mut()
                .map(|subscriber| &mut subscriber.lag_bytes),
        );
        if let Some(subscription) = &mut feed.subscription {
            sizes.push(&mut subscription.lag_bytes);
            durations.push(&mut subscription.lag_ms);
        }
    }
    for size in sizes {
        *size = REPORT_SIZE_MAX.min(*size);
    }
    for duration in durations {
        *duration = REPORT_DURATION_MAX.min(*duration);
    }
}
