//! Which copy leaves a host that it shares with another, under `spread.hosts: Required`.
//!
//! Only the scheduler knows whether another host can take a pod. So a pod or PVC records how many
//! hosts were eligible when it was created, and a host's copies are separated only if more are
//! eligible now than when the last of them was placed. A host that was full may get room, though, so
//! a copy that came back tries again at intervals that double.
//!
//! The primary never moves. A replica's move stops no writes, so it waits for a maintenance window
//! only if some copy is on another host already.

use jiff::SignedDuration;

use super::due::is_due;
use super::evacuation::Evacuation;
use super::volumes::{check_volume_is_spare, in_other_class, in_replacement_order};
use crate::model::{NodeFacts, Observation};
use crate::rules::damage::Delay;
use crate::spec::policy::MayMove;

/// The shortest time before a copy that came back tries again. Each attempt can cost a resync.
const RETRY_MIN: SignedDuration = SignedDuration::from_hours(1);

/// A node that shares its host, although another appears able to take it.
pub(crate) struct Separation<'a> {
    pub node: &'a str,
    host: &'a str,
    /// The volume cannot move, so the node gets a new one.
    pub is_local: bool,
    eligible_hosts: usize,
}

impl<'a> Separation<'a> {
    pub(crate) fn next(observation: &'a Observation) -> Option<Self> {
        let primary = &observation.view()?.primary.name;
        let nodes = in_replacement_order(observation, |node| {
            *node != primary && observation.wanted(node)
        });
        // A host that was tried in vain must not hold up the others.
        nodes
            .into_iter()
            .filter_map(|node| Self::of(observation, node))
            .min_by_key(|next| next.was_tried(observation))
    }

    fn of(observation: &'a Observation, node: &'a str) -> Option<Self> {
        let facts = observation.node(node).filter(|facts| facts.is_active())?;
        let pvc = facts.pvc.as_ref()?;
        let host = facts.pod.as_ref()?.host.as_deref()?;
        let is_possible = pvc.eligible_hosts > 0 && pvc.schedulable_elsewhere && pvc.topology_known;
        (is_possible && copies_on(observation, host).count() > 1).then_some(Self {
            node,
            host,
            is_local: pvc.bound_to_host.is_some(),
            eligible_hosts: pvc.eligible_hosts,
        })
    }

    pub(crate) fn why(&self) -> String {
        let Self { node, host, .. } = self;
        format!("{node} shares host {host} with another copy, and another host is eligible")
    }

    /// Whether the scheduler had as many hosts to choose from when it last put a copy on this one,
    /// and it is too early to try again.
    fn was_tried(&self, observation: &Observation) -> bool {
        let placements = copies_on(observation, self.host).filter_map(|facts| {
            let (pod, pvc) = (facts.pod.as_ref()?, facts.pvc.as_ref()?);
            Some(match pvc.bound_to_host {
                Some(_) => (pvc.created_at, pvc.hosts_at_creation),
                None => (pod.created_at, pod.hosts_at_creation),
            })
        });
        let placements: Vec<_> = placements.collect();
        let (last, hosts) = placements.iter().copied().max().unwrap_or_default();
        let first = placements.iter().filter_map(|(time, _)| *time).min();
        // Waiting for as long as the host has had a copy doubles the interval without any record.
        let is_retry_due = first.zip(last).is_some_and(|(first, last)| {
            observation.wall.duration_since(last) >= last.duration_since(first).max(RETRY_MIN)
        });
        hosts >= Some(self.eligible_hosts) && !is_retry_due
    }

    /// Checks that the node may leave its role, and then its host.
    pub(crate) fn check(&self, observation: &Observation) -> Result<(), Delay> {
        let cluster = &observation.cluster;
        if self.was_tried(observation) {
            let object = if self.is_local { "PVC" } else { "pod" };
            return Err(Delay::Blocked(format!(
                "no other host took the last copy that was placed: add a host, or delete the \
                 {object} {} to try again now",
                self.node
            )));
        }
        check_volume_is_spare(observation, self.node)?;
        // These replace pods or volumes too, and may separate the copies on the way.
        if cluster.wanted.iter().any(|name| is_due(observation, name))
            || cluster.desired_for(self.node).trial.fallback().is_some()
            || Evacuation::next(observation).is_some()
            || !in_other_class(observation).is_empty()
        {
            let why = "other pods or volumes are replaced first";
            return Err(Delay::Waiting(why.into()));
        }
        let is_only_host = copies_on(observation, self.host).count() == cluster.wanted.len();
        if !is_only_host && cluster.policy.may_move(observation.wall) != MayMove::Yes {
            return Err(Delay::Waiting("no maintenance window is open".into()));
        }
        Ok(())
    }
}

/// The nodes in the spec that may take over and run on `host`.
fn copies_on<'a>(
    observation: &'a Observation,
    host: &'a str,
) -> impl Iterator<Item = &'a NodeFacts> {
    let wanted = observation.cluster.wanted.iter();
    let nodes = wanted.filter_map(|name| observation.node(name));
    nodes.filter(move |facts| facts.active_pod().and_then(|pod| pod.host.as_deref()) == Some(host))
}

/// Why the node `name` must leave its role now for another host, if it must.
pub(super) fn demotion_reason(observation: &Observation, name: &str) -> Option<String> {
    let next = Separation::next(observation)?;
    (next.node == name && next.check(observation).is_ok()).then(|| next.why())
}
