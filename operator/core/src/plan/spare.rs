//! Which volumes may be given up, so that their nodes begin anew elsewhere with empty ones. Never one that may
//! hold an acknowledged write which nobody else has.
//!
//! Every acknowledged write is on every node that the recorded view calls complete (V1, V4), and only these are
//! promoted (V3). So the volume of any other node is not needed, whatever becomes of the primary next, as long as
//! the nodes live by that view (V10) and its primary lacks nothing (V11). It is still what a person could fall
//! back on by consent: so one goes at a time, until the cluster is healthy.

use std::collections::BTreeSet;

use standby_core::Micros;

use super::nodes::in_view;
use super::{Action, Phase, Plan, Situation, hearing};
use crate::candidate;
use crate::judge;
use crate::limits;
use crate::memory::Tracker;
use crate::observe::{NodeFacts, NodeReport, Observation};

/// Why every volume is kept as things are; none: one that the view does not name may be given up.
pub(super) fn why_none(
    observation: &Observation,
    memory: &Tracker,
    phase: Phase,
    now: Micros,
) -> Option<String> {
    let view = observation.view().filter(|_| phase.is_led());
    let (Some(view), Some(primary)) = (view, leader(observation)) else {
        return Some("no primary is known to be in its role".into());
    };
    let name = &primary.node.name;
    // What a node said last counts, also when it cannot be asked any more.
    let mut reports = observation
        .nodes
        .values()
        .filter_map(|facts| facts.report.as_ref());
    if let Some(report) = reports.find(|report| report.refuses_view) {
        let (node, doubt) = (&report.node.name, &report.refusal);
        return Some(format!("{node} refuses {name}: {doubt}"));
    }
    if let Some(node) = memory.refusing.keys().next() {
        return Some(format!("{node} refused {name}, and may know more"));
    }
    let unheard = hearing::unheard(observation, memory, view, now);
    if !unheard.is_empty() {
        return Some(format!(
            "{} may still tell of a later view",
            unheard.join(", ")
        ));
    }
    let lacks = candidate::put_back(memory, view, primary);
    lacks.map(|what| format!("{name} lacks acknowledged writes: {what}"))
}

/// Whom the primary has heard so lately that a connection or a container may just be beginning anew.
pub(super) fn heard_lately(memory: &Tracker, now: Micros) -> BTreeSet<String> {
    // Nor for ever: a filling that breaks off again and again must not keep a dead node from beginning anew.
    let lately = |(first, last): &(Micros, Micros)| {
        now.since(*last) < Micros::from_millis(limits::POD_STUCK_MS)
            && now.since(*first) < Micros::from_millis(limits::RESYNC_GRACE_MS)
    };
    let heard = memory.catching_up.iter().filter(|(_, times)| lately(times));
    heard.map(|(name, _)| name.clone()).collect()
}

fn leader(observation: &Observation) -> Option<&NodeReport> {
    observation.live(&observation.view()?.primary)
}

/// Whether the volume of a node that does not come back by itself may be given up now; if not, why.
pub(super) fn may_go(
    observation: &Observation,
    situation: &Situation,
    name: &str,
    now: Micros,
    plan: &Plan,
) -> Result<(), String> {
    if observation.view().is_some() && in_view(observation, name) {
        return Err("the view names it among those that have every acknowledged write".into());
    }
    if let Some(why) = &situation.keeps_volumes {
        return Err(why.clone());
    }
    // It may be about to become synchronous (V4).
    if judge::primary_hears(observation, name) {
        return Err("the primary hears its node".into());
    }
    match filled_first(observation, situation, name, now, plan) {
        Some(other) if situation.phase != Phase::Healthy => {
            Err(format!("{other} is to have everything first"))
        }
        _ => Ok(()),
    }
}

/// Another node outside the view that is being filled, or begins anew.
fn filled_first<'a>(
    observation: &'a Observation,
    situation: &Situation,
    name: &str,
    now: Micros,
    plan: &Plan,
) -> Option<&'a str> {
    let primary = leader(observation)?;
    let given_up = |other: &str| {
        plan.actions.iter().any(
            |planned| matches!(&planned.action, Action::DeletePvc { node, .. } if node == other),
        )
    };
    let begins = |other: &str| {
        let facts = observation.node(other);
        let lately = situation.heard.contains(other);
        facts.is_none_or(|facts| comes(observation, primary, (facts, lately), now))
    };
    let wanted = observation.cluster.wanted.iter().map(String::as_str);
    wanted
        .filter(|other| *other != name && !in_view(observation, other))
        .filter(|other| !observation.cluster.requests.fences(other))
        .find(|other| given_up(other) || begins(other))
}

/// Whether a node can be expected to have everything before long.
fn comes(
    observation: &Observation,
    primary: &NodeReport,
    (facts, heard_lately): (&NodeFacts, bool),
    now: Micros,
) -> bool {
    let away = facts.host_away(now) > Micros(0);
    let Some(pod) = facts.active_pod() else {
        // Its claim, its pod or both are being made anew.
        return !away || facts.pvc.as_ref().is_none_or(|claim| claim.deleting);
    };
    let heard = |report: &NodeReport| {
        let peer = primary.peer(&report.node);
        report.refusal.is_empty() && peer.is_some_and(|peer| judge::peer_alive(observation, peer))
    };
    // One that does not come to work for so long must not hold up the others for ever.
    let young = now.since(pod.since) < Micros::from_millis(limits::POD_STUCK_MS);
    facts.stays()
        && (facts.report.as_ref().is_some_and(heard) || ((young || heard_lately) && !away))
}
