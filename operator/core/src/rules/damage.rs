//! What the scrubs have found, and when a damaged copy may be discarded.
//!
//! A damaged copy may hold the last good version of a record that is damaged elsewhere. So it is kept
//! until its sources have passed a scrub that began after the damage was found. That scrub is named
//! after the damage, so the proof needs neither a clock nor state in the operator.

use crate::limits;
use crate::model::{GroupName, NodeFacts, Observation, ScrubReport};
use crate::rules::groups::is_diverged;

/// Why a volume is not replaced now.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Delay {
    /// The operator continues by itself.
    Waiting(String),
    /// Manual intervention is needed.
    Blocked(String),
}

impl Delay {
    /// The cause in words.
    pub(crate) fn why(&self) -> &str {
        let (Self::Waiting(why) | Self::Blocked(why)) = self;
        why
    }
}

/// The nodes that last reported damage, candidates first.
pub(crate) fn damaged(observation: &Observation) -> impl Iterator<Item = (&String, &ScrubReport)> {
    let nodes = observation
        .all_nodes()
        .filter(|(_, facts)| facts.is_damaged());
    nodes.filter_map(|(name, facts)| Some((name, facts.scrub()?)))
}

/// Each finding as `FILE: PROBLEM`.
pub(crate) fn findings(scrub: &ScrubReport) -> impl Iterator<Item = String> {
    let findings = scrub.findings.iter();
    findings.map(|finding| format!("{}: {}", finding.file, finding.problem))
}

/// The first finding, and the number of others.
pub(crate) fn summary(scrub: &ScrubReport) -> String {
    let first = findings(scrub).next().unwrap_or_default();
    match scrub.findings.len() {
        0 | 1 => first,
        count => format!("{first}, and {} more", count - 1),
    }
}

/// Names the scrub that verifies the sources of a rebuild. Nodes report the tokens that they have
/// answered across upgrades of the operator, so the prefix must not change.
fn rebuild_token(damaged: &ScrubReport) -> String {
    format!("repair-{}", damaged.damage_id)
}

/// The scrubs that every node must run, each once: the user's, and one for each damaged node. Any
/// node may be the source by the time they end.
#[must_use]
pub fn scrub_requests(observation: &Observation) -> Vec<String> {
    let requested = observation.cluster.requests.scrub.iter().cloned();
    let for_rebuilds = damaged(observation).map(|(_, scrub)| rebuild_token(scrub));
    let all = requested.chain(for_rebuilds);
    all.take(limits::SCRUB_REQUESTS_MAX).collect()
}

/// The primary or, in a replica cluster, the first intact node.
fn reference_copy(observation: &Observation) -> Option<(&String, &NodeFacts)> {
    let cluster = &observation.cluster;
    if !cluster.sites.is_replica() {
        return (observation.nodes).get_key_value(&observation.view()?.primary.name);
    }
    observation.replicas.iter().find(|(name, facts)| {
        cluster.group_name_of(name) == GroupName::Own && !facts.is_damaged() && !is_diverged(facts)
    })
}

/// The revision at which etcd nodes must hash their keys, or zero.
pub(crate) fn hash_revision(observation: &Observation) -> i64 {
    let scrub = reference_copy(observation).and_then(|(_, facts)| facts.scrub());
    scrub.map_or(0, |scrub| scrub.proposed_revision)
}

/// Lists the hashes at a revision on which the nodes disagree. It does not say who is right: resynced
/// nodes copy the primary, so a majority proves little.
pub(crate) fn hash_mismatch(observation: &Observation) -> Option<String> {
    let hashes = || {
        let nodes = observation
            .all_nodes()
            .filter(|(_, facts)| !is_diverged(facts));
        nodes.filter_map(|(name, facts)| Some((name, facts.scrub()?.hash.as_ref()?)))
    };
    let (_, one) = hashes().find(|(_, one)| hashes().any(|(_, other)| other.contradicts(one)))?;
    let compared: Vec<String> = hashes()
        .filter(|(_, other)| *other == one || other.contradicts(one))
        .map(|(name, other)| format!("{name} has hash {}", other.hash))
        .collect();
    let revision = one.revision;
    let compared = compared.join(", ");
    Some(format!(
        "the keys differ at revision {revision}: {compared}"
    ))
}

/// Checks that the volume of `name` holds nothing that a resync could not bring back.
pub(crate) fn check_redundant(observation: &Observation, name: &str) -> Result<(), Delay> {
    let has_holes = |facts: &NodeFacts| facts.report.as_ref().map(|report| report.has_holes);
    let others = || observation.all_nodes().filter(|(other, _)| *other != name);
    let own = observation.any_node(name);
    let is_last_history = own.and_then(has_holes) != Some(true)
        && others().any(|(_, facts)| has_holes(facts) == Some(true))
        && !others().any(|(_, facts)| {
            has_holes(facts) == Some(false) && facts.is_active() && !facts.is_damaged()
        });
    let why = if let Some(mismatch) = hash_mismatch(observation) {
        mismatch
    } else if own.is_some_and(is_diverged) {
        format!("{name} has writes that the cluster lacks")
    } else if is_last_history {
        format!("{name} has the last history without holes; to give that up, delete its PVC")
    } else {
        return Ok(());
    };
    Err(Delay::Blocked(why))
}

/// Checks that the damaged node `name` has no role, and that its sources are verified.
pub(crate) fn check_may_discard(
    observation: &Observation,
    name: &str,
    damage: &ScrubReport,
) -> Result<(), Delay> {
    let cluster = &observation.cluster;
    let blocked = |why: &str| Err(Delay::Blocked(why.to_owned()));
    let is_candidate = observation.node(name).is_some();
    let copies = if is_candidate {
        cluster.wanted.len()
    } else {
        observation.all_nodes().count()
    };
    let mut possible_sources = observation.all_nodes().filter(|(other, _)| {
        observation.node(other).is_some() || cluster.group_name_of(other) == GroupName::Own
    });
    if possible_sources.all(|(_, facts)| facts.is_damaged()) {
        return blocked("no node has an intact copy to rebuild it from");
    }
    if copies < 3 {
        return blocked("a rebuild needs 3 nodes: raise spec.instances");
    }
    check_redundant(observation, name)?;
    let Some((source, facts)) = reference_copy(observation) else {
        return Err(Delay::Waiting("there is no primary".into()));
    };
    if facts.is_damaged() && !cluster.automatic {
        return blocked("the primary is damaged and failover.mode is Manual: request a switchover");
    }
    if is_candidate && observation.view_needs(name) {
        return Err(Delay::Waiting(
            "an intact node must take its role first".into(),
        ));
    }
    let token = rebuild_token(damage);
    check_verified(source, facts, &token)?;
    let feed = observation.any_node(name).and_then(NodeFacts::subscription);
    match feed.and_then(|feed| Some((&feed.source, observation.any_node(&feed.source)?))) {
        Some((source, facts)) => check_verified(source, facts, &token),
        None => Ok(()),
    }
}

fn check_verified(name: &str, facts: &NodeFacts, token: &str) -> Result<(), Delay> {
    let source = |state: &str| format!("its source {name} {state}");
    if facts.live().is_none() {
        return Err(Delay::Waiting(source("does not report")));
    }
    Err(match facts.scrub() {
        None => Delay::Blocked(source("runs an image that cannot scrub")),
        Some(ScrubReport {
            failure: Some(why), ..
        }) => Delay::Blocked(source(&format!("cannot verify its data: {why}"))),
        Some(scrub) if scrub.is_clean_for(token) => return Ok(()),
        Some(_) if facts.is_damaged() => Delay::Waiting(source("is damaged too")),
        Some(_) => Delay::Waiting(source("is being verified")),
    })
}
