//! Each node's part in the feed: whether it opens its feed port, and where it replicates from.

use std::collections::BTreeMap;

use standby_api::NodeRole;

use super::round::Round;
use crate::model::{FEATURE_FEED, NodeFacts, Observation, role_in};

/// One node's part in the feed. A node that has one keeps its feed port open.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FeedConfig {
    /// The node never takes over, and gets its views only through the feed (V12).
    pub never_promoted: bool,
    /// Where such a node replicates from, most preferred first.
    pub sources: Vec<Source>,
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

/// The configuration of every node that can take part. Empty if the cluster needs no feed.
///
/// A member prefers the members before it, so that entries cross the link to the group once, and no
/// loop can form. It moves down its list by itself.
pub(super) fn configs(Round { observation, plan }: &Round) -> BTreeMap<String, FeedConfig> {
    let mut configs = BTreeMap::new();
    let mut groups = plan.groups.iter().filter(|it| it.never_promoted).peekable();
    if groups.peek().is_none() {
        return configs;
    }
    for (name, _) in observation.nodes.iter().filter(|(_, it)| has_feed(it)) {
        configs.insert(name.clone(), FeedConfig::default());
    }
    let home = home_sources(observation);
    for group in groups {
        let mut earlier = Vec::new();
        for member in &group.members {
            let config = FeedConfig {
                never_promoted: true,
                sources: earlier.iter().chain(&home).cloned().collect(),
            };
            let name = member.name.clone();
            let facts = observation.replicas.get(&name);
            if facts.is_some_and(has_feed) {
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

fn has_feed(facts: &NodeFacts) -> bool {
    let report = facts.report.as_ref();
    report.is_some_and(|report| report.has_feature(FEATURE_FEED))
}

/// The candidates, least busy first. One with holes in its history would pass them on, so it comes
/// last. One that has not reported is listed too: the subscriber may reach it.
fn home_sources(observation: &Observation) -> Vec<Source> {
    let nodes = observation.nodes.iter();
    let mut sources: Vec<Source> = nodes
        .filter(|(_, facts)| facts.report.is_none() || has_feed(facts))
        .filter_map(|(name, facts)| {
            Some(Source {
                name: name.clone(),
                ip: Some(facts.pod.as_ref()?.ip.clone()?),
                is_member: false,
            })
        })
        .collect();
    sources.sort_by_key(|Source { name, .. }| {
        let role = match role_in(observation.view(), name) {
            NodeRole::Replica => 0,
            NodeRole::Synchronous => 1,
            NodeRole::Primary => 2,
        };
        (
            observation.has_holes(name),
            observation.is_fenced(name),
            role,
        )
    });
    sources
}
