//! `status.site`, and the conditions `Replicating` and `SitesConnected`.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use standby_api::reasons::{Phase, SiteReason};
use standby_api::site::{FeedSite, FeedSiteStatus, SiteRole, SiteStatus};

use super::groups;
use super::inputs::Inputs;
use super::problem::{Aspect, State};
use crate::model::{FeedState, NodeFacts, Observation, Subscription, saturating_i64};
use crate::rules::site;

/// Whether replication between sites works, and why.
type Link = State<SiteReason>;

/// `Replicating` in a replica cluster, or `SitesConnected` at a home that lists sites.
pub(super) fn link(observation: &Observation) -> Option<(Aspect, Link)> {
    if observation.cluster.hibernated {
        return None;
    }
    let upstream = replicating(observation).map(|link| (Aspect::Upstream, link));
    upstream.or_else(|| Some((Aspect::Sites, sites_connected(observation)?)))
}

fn working(observation: &Observation, reason: SiteReason, message: String) -> Link {
    match site::expiring_certificates(observation).into_iter().next() {
        Some(warning) => Link::holds(SiteReason::CertificateExpiring, warning),
        None => Link::holds(reason, message),
    }
}

pub(super) fn status(inputs: Inputs<'_>) -> Option<SiteStatus> {
    let observation = inputs.observation;
    let sites = &observation.cluster.sites;
    if !sites.is_used() {
        return None;
    }
    let mut status = SiteStatus::default();
    status.cluster_id.clone_from(&observation.cluster.id.0);
    status.sites = sites
        .listed()
        .iter()
        .map(|site| site_row(inputs, site))
        .collect();
    if !sites.is_replica() {
        return Some(status);
    }
    status.role = match inputs.plan.phase {
        Phase::Superseded => SiteRole::Superseded,
        _ => SiteRole::Replica,
    };
    status.epoch = site::highest_epoch(observation).map(|epoch| saturating_i64(epoch.0));
    status.token = site::token(observation).map(|token| token.to_string());
    status.diverged = site::diverged(observation)
        .map(ToString::to_string)
        .collect();
    if let Some(own) = inputs.plan.own_group() {
        let row = groups::row(inputs, own);
        (status.lag_ms, status.lag_bytes) = (row.lag_ms, row.lag_bytes);
        status.nodes = row.nodes;
    }
    Some(status)
}

fn site_row(inputs: Inputs<'_>, listed: &FeedSite) -> FeedSiteStatus {
    let subscribers = || site::subscribers(inputs.observation, &listed.name);
    let previous = inputs.previous.and_then(|status| status.site.as_ref());
    let mut previous = previous.into_iter().flat_map(|site| &site.sites);
    let previous = previous.find(|row| row.name == listed.name);
    let expires = subscribers()
        .filter_map(|subscriber| subscriber.certificate_expires)
        .min();
    let mut row = FeedSiteStatus::default();
    row.name.clone_from(&listed.name);
    row.connected = subscribers().next().is_some();
    row.lag_bytes = subscribers()
        .map(|subscriber| saturating_i64(subscriber.lag_bytes))
        .min();
    row.certificate_expires = expires
        .map(Time)
        .or_else(|| previous?.certificate_expires.clone());
    row
}

/// `SitesConnected`, for a home site that lists other sites.
fn sites_connected(observation: &Observation) -> Option<Link> {
    let sites = &observation.cluster.sites;
    if sites.is_replica() || sites.listed().is_empty() {
        return None;
    }
    let view = observation.view();
    let rival = view.and_then(|view| site::rivals(observation, view).find(|(_, may)| !may));
    if let Some((rival, _)) = rival {
        let message = format!(
            "site {} was promoted by force, and both sites accept writes; set its mayTakeOver to \
             stop this one",
            rival.site
        );
        return Some(Link::fails(SiteReason::SplitBrain, message));
    }
    let names = sites.listed().iter().map(|site| site.name.as_str());
    let missing: Vec<&str> = names
        .filter(|name| site::subscribers(observation, name).next().is_none())
        .collect();
    Some(if missing.is_empty() {
        let message = "every site is subscribed".to_owned();
        working(observation, SiteReason::AllConnected, message)
    } else {
        let message = format!("not subscribed: {}", missing.join(", "));
        Link::fails(SiteReason::SiteDisconnected, message)
    })
}

/// `Replicating`, for a replica cluster.
fn replicating(observation: &Observation) -> Option<Link> {
    let cluster = &observation.cluster;
    if !cluster.sites.is_replica() {
        return None;
    }
    if cluster.sites.replica_of.is_none() {
        let message = "spec.replicaOf is not set; set it to follow the home site. Removing it does \
             not promote this site; `kubectl standby promote-site` does";
        return Some(Link::fails(SiteReason::NotFollowing, message));
    }
    let diverged: Vec<&str> = site::diverged(observation)
        .map(|node| &*node.name)
        .collect();
    if !diverged.is_empty() {
        let message = format!(
            "the volumes of {} hold writes that the home site lacks, and are kept; `kubectl \
             standby rejoin` discards them",
            diverged.join(", ")
        );
        return Some(Link::fails(SiteReason::Diverged, message));
    }
    let live = site::own_nodes(observation).filter(|(_, facts)| facts.live().is_some());
    let feeds: Vec<&Subscription> = live
        .filter_map(|(_, facts)| NodeFacts::subscription(facts))
        .collect();
    Some(link_of(observation, &feeds))
}

fn link_of(observation: &Observation, feeds: &[&Subscription]) -> Link {
    let is_streaming = |feed: &&Subscription| feed.attached && feed.state == FeedState::Streaming;
    if feeds.iter().any(is_streaming) {
        let message = "the home site's writes are arriving".to_owned();
        return working(observation, SiteReason::Streaming, message);
    }
    if feeds.iter().any(|feed| feed.state == FeedState::Resyncing) {
        return Link::fails(SiteReason::Resyncing, "a snapshot is arriving");
    }
    let failures = feeds
        .iter()
        .filter_map(|feed| Some((feed.failure?, &feed.failure_message)));
    let worst = failures.max_by_key(|(reason, _)| reason.needs_intervention());
    match (worst, site::token(observation)) {
        (Some((reason, message)), _) if reason.needs_intervention() => {
            Link::fails(reason, format!("{message}{}", advice(observation, reason)))
        }
        (_, Some(token)) => {
            let message = format!(
                "site {} has not taken over; see .status.site.token",
                token.site
            );
            Link::fails(SiteReason::AwaitingPromotion, message)
        }
        (Some((reason, message)), None) => Link::fails(reason, message),
        (None, None) if feeds.is_empty() => {
            Link::fails(SiteReason::NoReports, "no node is reachable")
        }
        (None, None) => {
            let message = "no source reaches a primary that accepts writes";
            Link::fails(SiteReason::SourceUnreachable, message)
        }
    }
}

/// What to do about `reason`, as the end of a sentence.
fn advice(observation: &Observation, reason: SiteReason) -> String {
    let cluster = &observation.cluster;
    let Some(replica_of) = &cluster.sites.replica_of else {
        return String::new();
    };
    match reason {
        SiteReason::SecretMissing
        | SiteReason::CertificateRejected
        | SiteReason::CertificateExpired => format!(
            "; apply the Secret {} that `kubectl standby site-manifest` prints at the home site",
            replica_of.secret_name
        ),
        SiteReason::SiteNotListed => {
            format!(
                "; add {} to the home site's spec.feed.sites",
                replica_of.site
            )
        }
        SiteReason::ForeignFeed if replica_of.cluster_id != cluster.id.0 => format!(
            "; the volumes belong to cluster {}, so following cluster {} needs a new StandbyCluster",
            cluster.id, replica_of.cluster_id
        ),
        SiteReason::ForeignFeed => "; check spec.replicaOf and spec.interface".to_owned(),
        SiteReason::NewerFormat => "; set spec.image to the home site's".to_owned(),
        _ => String::new(),
    }
}
