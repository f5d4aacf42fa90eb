//! Each node's part in the feed: whether it opens its feed port, and where it replicates from.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use standby_api::site::FeedSite;
use standby_core::Position;

use super::round::Round;
use crate::model::{GroupName, NodeFacts, Observation, role_in};
use crate::resources::backup;
use crate::rules::site::own_nodes;

/// One node's part in the feed. A node that has one keeps its feed port open.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FeedConfig {
    /// Where a node that never takes over (V12) replicates from, most preferred first.
    pub sources: Vec<Source>,
    /// The endpoints of another site, to replicate from after `sources`.
    pub upstream: Vec<String>,
    /// The endpoints of another site that may not know of a forced promotion.
    pub announce_to: Vec<String>,
    /// The sites that may subscribe.
    pub sites: Vec<FeedSite>,
    /// A former home's log is committed up to here, though its nodes may not know that.
    pub committed: Option<Position>,
}

/// A node that serves the feed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Source {
    /// The pod name.
    pub name: String,
    /// The pod's IP address. Only a member is listed without one, so that a new node waits for it.
    pub ip: Option<String>,
    /// It belongs to the subscriber's own group.
    pub is_member: bool,
}

/// The configuration of every node. Empty if the cluster needs no feed.
///
/// A member prefers the members before it, so that entries cross the link to the group once, and no
/// loop can form. It moves down its list by itself.
pub(super) fn configs(round: &Round) -> BTreeMap<String, FeedConfig> {
    let Round { observation, plan } = round;
    let mut configs = BTreeMap::new();
    if !is_needed(round) {
        return configs;
    }
    for name in observation.nodes.keys() {
        configs.insert(name.clone(), for_site(observation, name, false));
    }
    let home = home_sources(observation);
    for group in plan.groups.iter().filter(|group| group.never_promoted) {
        let home = if group.name == GroupName::Own {
            &[][..]
        } else {
            &home
        };
        let mut earlier = Vec::new();
        for member in &group.members {
            let config = FeedConfig {
                sources: earlier.iter().chain(home).cloned().collect(),
                ..for_site(observation, &member.name, true)
            };
            let name = member.name.clone();
            let facts = observation.replicas.get(&name);
            if facts.is_some() {
                configs.insert(name.clone(), config);
            }
            if !observation.is_fenced(&name) {
                let ip = facts.and_then(|facts| facts.pod.as_ref()?.ip.clone());
                earlier.push(Source {
                    name,
                    ip,
                    is_member: true,
                });
            }
        }
    }
    configs
}

/// Whether the cluster's nodes take part in the feed.
fn is_needed(Round { observation, plan }: &Round) -> bool {
    observation.cluster.sites.is_used()
        || observation.cluster.is_archived
        || plan.groups.iter().any(|group| group.never_promoted)
}

/// The part of a node's configuration that concerns other sites.
fn for_site(observation: &Observation, name: &str, never_promoted: bool) -> FeedConfig {
    let sites = &observation.cluster.sites;
    // Only the cluster's own pods mount the Secret for the other site.
    let is_own = observation.cluster.group_name_of(name) == GroupName::Own;
    let endpoints = |are_used: bool| {
        let replica_of = sites.replica_of.as_ref().filter(|_| is_own && are_used);
        replica_of.map_or_default(|upstream| upstream.endpoints.clone())
    };
    let archiver = (observation.cluster.is_archived && !never_promoted).then(|| FeedSite {
        name: backup::SITE.to_owned(),
        may_take_over: false,
    });
    FeedConfig {
        sources: Vec::new(),
        upstream: endpoints(never_promoted && sites.is_replica()),
        announce_to: endpoints(
            !never_promoted && !sites.is_replica() && !observation.losses.is_empty(),
        ),
        sites: sites.listed().iter().cloned().chain(archiver).collect(),
        committed: sites.closure().map(|closure| closure.last),
    }
}

/// The cluster's own nodes, least busy first. One with damage, or with holes that it would pass on, comes
/// last. One that has not reported is listed too: the subscriber may reach it.
fn home_sources(observation: &Observation) -> Vec<Source> {
    let own = own_nodes(observation).filter(|_| observation.cluster.sites.is_replica());
    let nodes = observation.nodes.iter().chain(own);
    let mut sources: Vec<Source> = nodes
        .filter_map(|(name, facts)| {
            Some(Source {
                name: name.clone(),
                ip: Some(facts.pod.as_ref()?.ip.clone()?),
                is_member: false,
            })
        })
        .collect();
    sources.sort_by_key(|Source { name, .. }| {
        (
            observation
                .any_node(name)
                .is_some_and(NodeFacts::is_damaged),
            observation.has_holes(name),
            observation.is_fenced(name),
            Reverse(role_in(observation.view(), name)),
        )
    });
    sources
}
