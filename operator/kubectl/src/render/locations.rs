//! Renders the replica groups and the sites in the output of `status`.

use standby_api::site::{FeedSiteStatus, SiteRole, SiteStatus};
use standby_api::{GroupNodeStatus, GroupStatus, StandbyClusterStatus};

use super::table::{NONE, or_none, section, yes_no};
use crate::cluster::members;

/// The replica groups.
pub(super) fn groups(groups: &[GroupStatus]) -> Option<String> {
    let row = |group: &GroupStatus| {
        vec![
            group.name.clone(),
            format!("{:?}", group.promotion),
            format!("{}/{}", group.ready_instances, group.instances),
            seconds(group.lag_ms),
            bytes(group.lag_bytes),
            group.reason.clone(),
            group.message.clone(),
        ]
    };
    let columns = [
        "GROUP",
        "PROMOTION",
        "READY",
        "LAG",
        "BEHIND",
        "STATE",
        "MESSAGE",
    ];
    section(&columns, groups.iter().map(row))
}

/// The nodes of a replica cluster and of replica groups.
pub(super) fn nodes(status: &StandbyClusterStatus) -> Option<String> {
    let row = |node: &GroupNodeStatus| {
        vec![
            node.name.clone(),
            yes_no(node.serving),
            yes_no(node.reachable),
            seconds(node.lag_ms),
            bytes(node.lag_bytes),
            or_none(node.source.as_deref()),
            or_none(node.host.as_deref()),
            or_none(node.zone.as_deref()),
            node.reason.clone(),
        ]
    };
    let columns = [
        "MEMBER",
        "SERVING",
        "REACHABLE",
        "LAG",
        "BEHIND",
        "SOURCE",
        "HOST",
        "ZONE",
        "REASON",
    ];
    section(&columns, members(status).map(row))
}

/// The summary's lines about this cluster's role among its sites.
pub(super) fn site_summary(site: &SiteStatus) -> Vec<(&'static str, String)> {
    let mut rows = vec![("Site", format!("{:?}", site.role))];
    if site.role != SiteRole::Home {
        let lag = site.lag_ms.map_or("unknown".to_owned(), |_| {
            let age = seconds(site.lag_ms);
            let lacking = bytes(site.lag_bytes);
            format!("{age}; {lacking} behind at the last contact")
        });
        rows.push(("Lag", lag));
    }
    rows.extend(site.token.clone().map(|token| ("Token", token)));
    if !site.diverged.is_empty() {
        rows.push(("Diverged", site.diverged.join(", ")));
    }
    rows
}

/// The sites that may subscribe to this cluster's feed.
pub(super) fn sites(sites: &[FeedSiteStatus]) -> Option<String> {
    let row = |site: &FeedSiteStatus| {
        let expires = site.certificate_expires.as_ref();
        let expires = expires.map(|time| time.0.strftime("%F").to_string());
        vec![
            site.name.clone(),
            yes_no(site.connected),
            bytes(site.lag_bytes),
            or_none(expires.as_deref()),
        ]
    };
    let columns = ["SITE", "CONNECTED", "BEHIND", "CERTIFICATE-EXPIRES"];
    section(&columns, sites.iter().map(row))
}

fn seconds(ms: Option<i64>) -> String {
    ms.map_or(NONE.to_owned(), |ms| {
        format!("{}.{}s", ms / 1_000, ms % 1_000 / 100)
    })
}

pub(super) fn bytes(bytes: Option<i64>) -> String {
    let Some(bytes) = bytes else {
        return NONE.to_owned();
    };
    let units = [(1_i64 << 30, "GiB"), (1 << 20, "MiB"), (1 << 10, "KiB")];
    match units.into_iter().find(|(size, _)| bytes >= *size) {
        Some((size, unit)) => format!("{}.{}{unit}", bytes / size, bytes % size * 10 / size),
        None => format!("{bytes}B"),
    }
}
