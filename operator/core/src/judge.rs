//! What the facts say about the primary, and the synchronous nodes. Verdicts are
//! values with their reasons in words; what to do about them is decided in [`crate::plan`].

use std::fmt;

use standby_core::{Micros, NodeId, View};

use crate::limits;
use crate::observe::{
    LinkState, NodeFacts, NodeReport, NodeRole, Observation, Peer, PrimaryLink, Stream, WriteStall,
};

mod followers;

pub use followers::{Synchronous, holds_up_writes, peer_alive, stalled_by, synchronous};
pub(crate) use followers::{ending, gone_for_operator};

/// Why a primary counts as failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum FailureReason {
    /// The pod that it led in does not exist, whether or not there is another by its name.
    PodGone,
    /// Kubernetes says its container has ended.
    ContainerTerminated,
    /// Its process restarted: primacy belongs to a run (V3).
    Restarted,
    /// Another volume stands under its name.
    VolumeReplaced,
    /// Operator and synchronous node have both lost it, or all other nodes have, or the operator has in
    /// a view in which nothing can be acknowledged.
    Unreachable,
    /// Its commits do not move although writes wait.
    WritePathStuck,
    /// It refuses its role.
    InDoubt,
    /// A complete node knows of committed entries that it lacks (V11).
    LacksCommitted,
    /// It asked for a switchover (V8).
    Handover,
}

impl FailureReason {
    /// Whether it rests on what others do not hear, or on time, and not on a fact about the process.
    #[must_use]
    pub fn is_suspicion(self) -> bool {
        matches!(self, Self::Unreachable | Self::WritePathStuck)
    }
}

impl fmt::Display for FailureReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

/// How the primary of the recorded view is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Primary {
    /// In its role.
    Fine,
    /// Has not adopted the view yet.
    Adopting {
        /// In words.
        why: String,
    },
    /// Lost by the operator alone, which is no failure.
    Suspected {
        /// In words.
        why: String,
    },
    /// Stepped down within the epoch.
    SteppedDown {
        /// The synchronous nodes have everything.
        drained: bool,
    },
    /// Failed.
    Failed {
        /// The rule.
        reason: FailureReason,
        /// In words.
        why: String,
    },
}

/// The complete nodes that know of committed entries which the primary of `view` lacks (V11): its
/// volume was rolled back, and whoever followed it since may have cut what was acknowledged. Only
/// these are known to have everything then.
pub fn doubters<'a>(
    observation: &'a Observation,
    view: &'a View,
) -> impl Iterator<Item = &'a NodeReport> {
    view.complete
        .iter()
        .filter(|node| **node != view.primary)
        .filter_map(|node| observation.live(node))
        .filter(|report| report.refuses_view && report.epoch() == view.epoch)
}

/// The nodes that are not complete any more and know of committed entries which the primary of `view` lacks: these are
/// lost to the cluster (V11).
pub fn outside_doubters<'a>(
    observation: &'a Observation,
    view: &'a View,
) -> impl Iterator<Item = &'a NodeReport> {
    let reports = observation.nodes.values().filter_map(NodeFacts::live);
    reports.filter(|report| {
        report.refuses_view && report.epoch() == view.epoch && !view.complete.contains(&report.node)
    })
}

fn failed(reason: FailureReason, why: impl Into<String>) -> Primary {
    Primary::Failed {
        reason,
        why: why.into(),
    }
}

/// Judges the primary of `view`.
#[must_use]
pub fn primary(observation: &Observation, view: &View) -> Primary {
    let name = &view.primary.name;
    if let Some(report) = doubters(observation, view).next() {
        let why = format!("{} refuses {name}: {}", report.node.name, report.refusal);
        return failed(FailureReason::LacksCommitted, why);
    }
    let Some(facts) = observation.node(name) else {
        return failed(FailureReason::PodGone, format!("pod {name} does not exist"));
    };
    if let Some(report) = facts.live() {
        return reporting_primary(observation, view, report);
    }
    let Some(pod) = &facts.pod else {
        return failed(FailureReason::PodGone, format!("pod {name} does not exist"));
    };
    if pod.finished || pod.container.exited {
        let why = format!(
            "Kubernetes reports the container of {name} as terminated ({})",
            pod.container.exit_reason
        );
        return failed(FailureReason::ContainerTerminated, why);
    }
    if !pod.container.has_started() {
        // Whoever leads has run. A pod that waits for its host would otherwise hide for ever that the one
        // before is gone. Of one that has started, the planner's memory tells.
        let why = format!("the pod that {name} led in does not exist, another was made since");
        return failed(FailureReason::PodGone, why);
    }
    let loss = match &facts.stream {
        Stream::Lost(loss) => format!("operator: {loss}"),
        Stream::Alive => {
            return Primary::Adopting {
                why: format!("waiting for a first report of {name}"),
            };
        }
        Stream::None => "operator: it has no address".to_owned(),
    };
    unreachable_primary(observation, view, &loss)
}

/// The operator cannot reach it. Who else?
fn unreachable_primary(observation: &Observation, view: &View, loss: &str) -> Primary {
    let name = &view.primary.name;
    if !view.can_acknowledge() {
        let why = format!(
            "{name} is lost ({loss}), and in epoch {} nothing can be acknowledged, so the \
             operator's word is enough",
            view.epoch
        );
        return failed(FailureReason::Unreachable, why);
    }
    let mut words = vec![loss.to_owned()];
    let mut confirmed = false;
    for node in &view.synchronous {
        let Some(report) = observation.live(node) else {
            words.push(format!("{}: cannot be asked", node.name));
            continue;
        };
        let link = report.link.unwrap_or_default();
        let confirms = link_lost(observation, &link);
        if confirms {
            confirmed = true;
        }
        words.push(format!("{}: {}", node.name, link_in_words(&link)));
        if !confirms && link.commits_stuck >= observation.cluster.stuck_write_timeout {
            let why = format!(
                "{name} cannot be reached and its commits have not moved for {} ms, as {} sees them",
                link.commits_stuck.as_millis(),
                node.name
            );
            return failed(FailureReason::WritePathStuck, why);
        }
    }
    if view.alone
        && let Some(node) = who_hears(observation, view)
    {
        words.push(format!("{node}: hears it"));
    }
    let words = words.join("; ");
    if confirmed {
        failed(
            FailureReason::Unreachable,
            format!("{name} is lost ({words})"),
        )
    } else if view.alone {
        Primary::Suspected {
            why: format!(
                "{name} is lost ({words}); it acknowledges alone, nobody else has everything"
            ),
        }
    } else if view
        .synchronous
        .iter()
        .any(|node| observation.live(node).is_some())
    {
        Primary::Suspected {
            why: format!("only the operator has lost {name} ({words}): that is no failure"),
        }
    } else {
        Primary::Suspected {
            why: format!("nobody who is heard can say whether {name} works ({words})"),
        }
    }
}

/// Whether the primary hears the node of this name: it lives, whatever became of its host's object.
#[must_use]
pub fn primary_hears(observation: &Observation, name: &str) -> bool {
    let primary = observation.view().map(|view| &view.primary);
    let primary = primary.and_then(|primary| observation.live(primary));
    let hears = |peer: &Peer| peer.node.name == name && peer_alive(observation, peer);
    primary.is_some_and(|primary| primary.peers.iter().any(hears))
}

/// A node that hears the primary of this view: that one lives, whatever the operator has lost of it.
#[must_use]
pub fn who_hears<'a>(observation: &'a Observation, view: &View) -> Option<&'a str> {
    let hears = |report: &&NodeReport| {
        let link = report.link.map(|link| link.state);
        report.epoch() == view.epoch && link == Some(LinkState::Up)
    };
    let mut reports = observation.nodes.values().filter_map(NodeFacts::live);
    reports.find(hears).map(|report| report.node.name.as_str())
}

/// Whether a synchronous node has lost the primary.
fn link_lost(observation: &Observation, link: &PrimaryLink) -> bool {
    let thresholds = &observation.cluster.thresholds;
    match link.state {
        LinkState::Refused | LinkState::NotPrimary => true,
        LinkState::Silent => thresholds.exceeded_by(link.silent, link.phi),
        LinkState::Up | LinkState::Unknown => false,
    }
}

fn link_in_words(link: &PrimaryLink) -> String {
    match link.state {
        LinkState::Up => "hears it".into(),
        LinkState::Silent => {
            format!(
                "silent for {} ms (phi {:.1})",
                link.silent.as_millis(),
                link.phi
            )
        }
        LinkState::Refused => "connection refused".into(),
        LinkState::NotPrimary => "says that it is not primary".into(),
        LinkState::Unknown => "says nothing of it".into(),
    }
}

/// It reports. What does it say?
fn reporting_primary(observation: &Observation, view: &View, report: &NodeReport) -> Primary {
    let name = &view.primary.name;
    if report.node != view.primary {
        let why = format!(
            "{name} runs on volume {}, the view names {}",
            report.node.volume, view.primary.volume
        );
        return failed(FailureReason::VolumeReplaced, why);
    }
    let behind = report.epoch() < view.epoch;
    let restarted = report.role == NodeRole::Restarted;
    // A doubt about the view it has adopted ends with the next one.
    if !report.refusal.is_empty() && !(report.refuses_view && (behind || restarted)) {
        let why = format!("{name} refuses its role: {}", report.refusal);
        return failed(FailureReason::InDoubt, why);
    }
    if behind {
        let why = format!(
            "{name} has adopted epoch {} and not yet {}",
            report.epoch(),
            view.epoch
        );
        return Primary::Adopting { why };
    }
    match report.role {
        NodeRole::Restarted => {
            let mut why = format!("the process of {name} restarted in epoch {}", view.epoch);
            if !report.refusal.is_empty() {
                why = format!("{why}: {}", report.refusal);
            }
            return failed(FailureReason::Restarted, why);
        }
        NodeRole::SteppedDown => {
            return Primary::SteppedDown {
                drained: report.drained,
            };
        }
        NodeRole::Unassigned | NodeRole::Follower => {
            let why = format!("{name} does not call itself primary yet");
            return Primary::Adopting { why };
        }
        NodeRole::Primary => {}
    }
    if let Some(why) = stuck(observation, view, report) {
        return failed(FailureReason::WritePathStuck, why);
    }
    if let Some(why) = cut_off(observation, view, report) {
        return failed(FailureReason::Unreachable, why);
    }
    Primary::Fine
}

/// Whether the operator is the only one that still hears the primary: nothing it writes can be acknowledged. Two other
/// nodes have to say so, since one could do no better by itself, and one of them must have everything. A primary that may
/// go on alone does that instead where a person would have to be asked first, and where it has just taken over itself:
/// then nobody may hear anybody.
fn cut_off(observation: &Observation, view: &View, report: &NodeReport) -> Option<String> {
    let least = observation.cluster.thresholds.silence_min;
    let limit = Micros::from_millis(limits::PRIMARY_ISOLATED_MS).max(least);
    let lost = |node: &&NodeReport| {
        let link = node.link.filter(|link| link_lost(observation, link));
        node.epoch() == view.epoch && link.is_some_and(|link| link.silent >= limit)
    };
    let nodes = observation.nodes.values().filter_map(NodeFacts::live);
    let lost: Vec<&NodeReport> = nodes.filter(lost).collect();
    // Right after a promotion that is whoever else had everything before it.
    let have_everything = if view.can_acknowledge() {
        &view.synchronous
    } else {
        &view.complete
    };
    let successor = lost.iter().any(|node| have_everything.contains(&node.node));
    let hears = report
        .peers
        .iter()
        .any(|peer| peer_alive(observation, peer));
    let cluster = &observation.cluster;
    let goes_alone = cluster.may_go_alone && !(cluster.automatic && view.can_acknowledge());
    if goes_alone || hears || !successor || lost.len() < 2 {
        return None;
    }
    let names: Vec<&str> = lost.iter().map(|node| node.node.name.as_str()).collect();
    let (name, names) = (&report.node.name, names.join(" and "));
    Some(format!(
        "{name} hears no other node, and {names} have lost it"
    ))
}

/// Whether a node says that its log or its state has stood still for too long, whatever its role.
#[must_use]
pub fn disk_hangs(observation: &Observation, report: &NodeReport) -> bool {
    report.syncing >= observation.cluster.stuck_write_timeout
        || report.applying >= state_stuck(observation)
}

/// Whether the node of this name says that its disk is full or hangs.
#[must_use]
pub fn has_bad_disk(observation: &Observation, name: &str) -> bool {
    let report = observation.node(name).and_then(NodeFacts::live);
    report.is_some_and(|report| report.disk_full || disk_hangs(observation, report))
}

fn state_stuck(observation: &Observation) -> Micros {
    let limit = observation.cluster.stuck_write_timeout;
    Micros(limit.0.saturating_mul(limits::STATE_STUCK_TIMES))
}

/// Whether the primary itself says that its disk holds up the writes, or their answers.
fn stuck(observation: &Observation, view: &View, report: &NodeReport) -> Option<String> {
    let (name, limit) = (&report.node.name, observation.cluster.stuck_write_timeout);
    let own_disk = |stall: &&WriteStall| stall.local_disk && stall.waiting >= limit;
    if let Some(stall) = report.stall.as_ref().filter(own_disk)
        && !view.synchronous.is_empty()
    {
        return Some(format!(
            "writes on {name} have waited for its own disk for {} ms",
            stall.waiting.as_millis()
        ));
    }
    // Before it has a standby writes wait anyway, and say nothing of its disk. But nobody can be filled from one that hangs.
    let could_lead = |node: &NodeId| {
        let other = observation.live(node);
        other.is_some_and(|other| other.refusal.is_empty() && !disk_hangs(observation, other))
    };
    if !view.can_acknowledge() && report.syncing >= limit && view.complete.iter().any(could_lead) {
        let hung_ms = report.syncing.as_millis();
        return Some(format!(
            "the log of {name} has stood still for {hung_ms} ms"
        ));
    }
    // An entry that takes long, as the deletion of very many keys, does so everywhere, if not equally long.
    let limit = state_stuck(observation);
    let is_ahead = |node: &&NodeId| {
        let other = observation.live(node);
        other.is_some_and(|other| other.applying == Micros(0) && other.applied > report.applied)
    };
    let ahead = view.synchronous.iter().find(is_ahead);
    let ahead = ahead.filter(|_| report.applying >= limit)?;
    Some(format!(
        "the state of {name} has not moved for {} ms, and {} has gone on",
        report.applying.as_millis(),
        ahead.name
    ))
}
