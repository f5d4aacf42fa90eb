//! Derives a site's role from its view object, and the endpoints of the Services that depend on it.

use std::cmp::Reverse;

use standby_api::site::SiteRole;
use standby_api::{NodeRole, StandbyClusterStatus};

use super::Reconciler;
use super::endpoint::endpoint_targets;
use super::round::Round;
use crate::model::{LinkState, NodeFacts, Observation, Recorded, role_in};
use crate::resources::endpoint_slice::Target;
use crate::rules::groups::is_diverged;
use crate::rules::site;
use crate::spec::sites::Role;

impl Reconciler {
    /// Updates the role in the active spec. It stays as it is while the view is unknown.
    pub(super) fn update_site_role(&mut self) {
        let role = match &self.recorded {
            Recorded::Unknown => return,
            Recorded::View(_) => match self.record.closure() {
                Some(closure) => Role::Replica(Some(Box::new(closure.clone()))),
                None => Role::Home,
            },
            Recorded::Absent => {
                let cluster = self.spec.cluster();
                let has_upstream =
                    cluster.is_some_and(|cluster| cluster.sites.replica_of.is_some());
                role_without_view(self.status.as_ref(), has_upstream)
            }
        };
        self.spec.set_role(role);
    }
}

/// Only a new cluster takes its role from the spec. A home whose view was lost must recover it
/// (V10), and a replica whose `replicaOf` was removed must not create one.
fn role_without_view(status: Option<&StandbyClusterStatus>, has_upstream: bool) -> Role {
    let was_replica = status
        .and_then(|status| status.site.as_ref())
        .is_some_and(|site| site.role != SiteRole::Home);
    let was_home = status.is_some_and(|status| status.epoch.is_some());
    if was_replica || (has_upstream && !was_home) {
        Role::Replica(None)
    } else {
        Role::Home
    }
}

/// The nodes that the cluster's read Services choose from.
#[must_use]
pub fn read_targets(Round { observation, plan }: &Round) -> Vec<Target> {
    let Some(own) = plan
        .own_group()
        .filter(|_| observation.cluster.sites.is_replica())
    else {
        let names = observation.nodes.keys();
        return names
            .flat_map(|name| endpoint_targets(observation, name))
            .map(|target| Target {
                readable: target.readable && !plan.resyncs.contains_key(&target.pod),
                ..target
            })
            .collect();
    };
    let serving = own.members.iter().filter(|member| member.serving);
    serving
        .flat_map(|member| endpoint_targets(observation, &member.name))
        .map(|target| Target {
            readable: true,
            ..target
        })
        .collect()
}

/// The nodes behind the Service `NAME-feed`: all that are equally the best source.
#[must_use]
pub fn feed_targets(observation: &Observation) -> Vec<Target> {
    let ranked: Vec<(&String, Rank)> = if observation.cluster.sites.is_replica() {
        let nodes = site::own_nodes(observation);
        nodes
            .filter_map(|(name, facts)| Some((name, rank_in_replica(observation, name, facts)?)))
            .collect()
    } else {
        let nodes = observation.nodes.iter();
        nodes
            .filter_map(|(name, facts)| Some((name, rank_at_home(observation, name, facts)?)))
            .collect()
    };
    let best = ranked.iter().map(|(_, rank)| *rank).min();
    ranked
        .iter()
        .filter(|(_, rank)| Some(*rank) == best)
        .flat_map(|(name, _)| endpoint_targets(observation, name))
        .collect()
}

/// How bad a source is. Earlier fields weigh more.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    /// The operator does not reach it. Its own trouble must not empty the Service.
    unreachable: bool,
    /// It receives no new entries.
    cut_off: bool,
    has_holes: bool,
    /// Feeding it costs the writers: least for a replica, most for the primary.
    busy: Reverse<NodeRole>,
}

/// The rank of a node without a live report, or `None` if Kubernetes does not call it ready.
fn rank_unreachable(facts: &NodeFacts) -> Option<Rank> {
    facts.active_pod().filter(|pod| pod.ready).map(|_| Rank {
        unreachable: true,
        ..Rank::default()
    })
}

fn rank_at_home(observation: &Observation, name: &str, facts: &NodeFacts) -> Option<Rank> {
    facts
        .active_pod()
        .filter(|_| !observation.is_fenced(name))?;
    let Some(report) = facts.live() else {
        return rank_unreachable(facts);
    };
    let role = role_in(observation.view(), name);
    let is_linked = report.link.is_some_and(|link| link.state == LinkState::Up);
    let is_behind = observation.live_primary().is_some_and(|primary| {
        let peer = primary.peer(&report.node);
        peer.is_some_and(|peer| primary.excessive_lag(peer).is_some())
    });
    let can_feed = !report.refuses() && report.applied.0 > 0;
    can_feed.then_some(Rank {
        unreachable: false,
        cut_off: role != NodeRole::Primary && (!is_linked || is_behind),
        has_holes: report.has_holes,
        busy: Reverse(role),
    })
}

fn rank_in_replica(observation: &Observation, name: &str, facts: &NodeFacts) -> Option<Rank> {
    facts
        .active_pod()
        .filter(|_| !observation.is_fenced(name) && !is_diverged(facts))?;
    let closure = observation.cluster.sites.closure();
    let Some((report, feed)) = facts.live().zip(facts.subscription()) else {
        return rank_unreachable(facts).filter(|_| closure.is_none());
    };
    // The next home would wait forever at a node that lacks the end of the closed log.
    let has_end = closure.is_none_or(|closure| report.last >= closure.last);
    (feed.readable && has_end).then_some(Rank {
        cut_off: !feed.attached,
        has_holes: report.has_holes,
        ..Rank::default()
    })
}
