//! Health evaluation of the recorded view's primary.

use standby_api::reasons::Fault;
use standby_core::{Micros, NodeId, View};

use super::connectivity::{describe_link, follower_reaching_primary, link_lost, peer_alive};
use super::disk;
use super::eligibility::{Obstacle, could_lead};
use crate::limits;
use crate::model::{NodeReport, NodeRole, Observation, Stream, join_names};

/// A failure of the primary.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Failure {
    pub fault: Fault,
    pub why: String,
}

/// Whether `fault` is inferred from silence or a timeout, as opposed to a proven fact about the
/// process.
pub(crate) fn is_suspicion(fault: Fault) -> bool {
    matches!(fault, Fault::Unreachable | Fault::WritePathStuck)
}

/// The health of the primary.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum PrimaryHealth {
    /// The primary is acting in its role.
    Healthy,
    /// The primary has not adopted the view yet.
    Adopting { why: String },
    /// Only the operator has lost the primary. This is not a failure.
    Suspected { why: String },
    /// The primary stepped down in this epoch. `drained` means that the standbys are in sync.
    SteppedDown { drained: bool },
    /// The primary has failed.
    Failed(Failure),
}

fn failed(fault: Fault, why: String) -> PrimaryHealth {
    PrimaryHealth::Failed(Failure { fault, why })
}

/// The failure of a primary whose pod has been replaced by a new one with the same name.
pub(crate) fn pod_recreated(name: &str) -> Failure {
    Failure {
        fault: Fault::PodGone,
        why: format!("the pod in which {name} was primary has been recreated"),
    }
}

/// The complete nodes that refuse the primary of `view` because it lacks committed entries (V11).
/// The primary's volume was rolled back, and its followers may since have truncated acknowledged
/// writes. Only the refusing nodes are known to have them all.
pub(crate) fn refusing_complete_nodes<'a>(
    observation: &'a Observation,
    view: &'a View,
) -> impl Iterator<Item = &'a NodeReport> {
    view.complete
        .iter()
        .filter(|node| **node != view.primary)
        .filter_map(|node| observation.live(node))
        .filter(|report| refuses_primary(report, view))
}

/// The nodes outside the complete set that refuse the primary of `view` because it lacks committed
/// entries. The cluster has lost those entries (V11).
pub(crate) fn refusing_replicas<'a>(
    observation: &'a Observation,
    view: &'a View,
) -> impl Iterator<Item = &'a NodeReport> {
    observation
        .live_reports()
        .filter(|report| refuses_primary(report, view) && !view.complete.contains(&report.node))
}

fn refuses_primary(report: &NodeReport, view: &View) -> bool {
    report.refuses_view && report.epoch() == view.epoch
}

/// Evaluates the primary of `view`.
pub(crate) fn evaluate(observation: &Observation, view: &View) -> PrimaryHealth {
    let name = &view.primary.name;
    if let Some(report) = refusing_complete_nodes(observation, view).next() {
        let why = format!("{} refuses {name}: {}", report.node.name, report.refusal);
        return failed(Fault::MissingCommitted, why);
    }
    if let Some(report) = observation.live_by_name(name) {
        return evaluate_report(observation, view, report);
    }
    let (Some(facts), Some(pod)) = (observation.node(name), observation.pod(name)) else {
        return failed(Fault::PodGone, format!("pod {name} does not exist"));
    };
    if pod.is_terminated() {
        let why = format!(
            "Kubernetes reports the container of {name} as terminated ({})",
            pod.container.exit_reason
        );
        return failed(Fault::ContainerTerminated, why);
    }
    if !pod.container.has_started() {
        // The primary's pod has run, so this is a replacement. Without this check, a replacement
        // that never gets a host would hide the failure forever. Once it has started, the tracker
        // detects the new pod UID instead.
        return PrimaryHealth::Failed(pod_recreated(name));
    }
    let loss = match &facts.stream {
        Stream::Lost(loss) => format!("operator: {loss}"),
        Stream::None => "operator: it has no address".to_owned(),
        Stream::Alive => {
            let why = format!("waiting for the first report from {name}");
            return PrimaryHealth::Adopting { why };
        }
    };
    evaluate_unreachable(observation, view, &loss)
}

/// Evaluates a primary that the operator cannot reach, using what the standbys report about it.
fn evaluate_unreachable(observation: &Observation, view: &View, loss: &str) -> PrimaryHealth {
    let name = &view.primary.name;
    if !view.can_acknowledge() {
        let why = format!(
            "{name} is unreachable ({loss}), and epoch {} cannot acknowledge writes, so no \
             confirmation is needed",
            view.epoch
        );
        return failed(Fault::Unreachable, why);
    }
    let mut evidence = vec![loss.to_owned()];
    let mut confirmed = false;
    for node in &view.synchronous {
        let Some(report) = observation.live(node) else {
            evidence.push(format!("{}: unreachable", node.name));
            continue;
        };
        let link = report.link.unwrap_or_default();
        evidence.push(format!("{}: {}", node.name, describe_link(&link)));
        if link_lost(observation, &link) {
            confirmed = true;
        } else if link.commits_stuck >= observation.cluster.stuck_write_timeout {
            let why = format!(
                "{name} is unreachable and its commit index has not advanced for {} ms, according \
                 to {}",
                link.commits_stuck.as_millis(),
                node.name
            );
            return failed(Fault::WritePathStuck, why);
        }
    }
    if view.alone
        && let Some(node) = follower_reaching_primary(observation, view)
    {
        evidence.push(format!("{node}: reaches it"));
    }
    let evidence = evidence.join("; ");
    if confirmed {
        return failed(
            Fault::Unreachable,
            format!("{name} is unreachable ({evidence})"),
        );
    }
    let is_reachable = |node| observation.live(node).is_some();
    let why = if view.alone {
        format!(
            "{name} is unreachable ({evidence}); it acknowledges writes alone, and no other node \
             is in sync"
        )
    } else if view.synchronous.iter().any(is_reachable) {
        format!("only the operator has lost {name} ({evidence}): this is not a failure")
    } else {
        format!("no reachable node can confirm whether {name} is working ({evidence})")
    };
    PrimaryHealth::Suspected { why }
}

/// Evaluates a reachable primary from its own report.
fn evaluate_report(observation: &Observation, view: &View, report: &NodeReport) -> PrimaryHealth {
    let name = &view.primary.name;
    if report.node != view.primary {
        let why = format!(
            "{name} runs on volume {}, but the view names {}",
            report.node.volume, view.primary.volume
        );
        return failed(Fault::VolumeReplaced, why);
    }
    let behind = report.epoch() < view.epoch;
    let restarted = report.role == NodeRole::Restarted;
    // A refusal of the adopted view clears when the node adopts the next one.
    let clears_with_next_view = report.refuses_view && (behind || restarted);
    if report.refuses() && !clears_with_next_view {
        let why = format!("{name} refuses its role: {}", report.refusal);
        return failed(Fault::RoleRefused, why);
    }
    if behind {
        let why = format!(
            "{name} is in epoch {} and has not adopted epoch {} yet",
            report.epoch(),
            view.epoch
        );
        return PrimaryHealth::Adopting { why };
    }
    match report.role {
        NodeRole::Restarted => {
            let mut why = format!("the process of {name} restarted in epoch {}", view.epoch);
            if report.refuses() {
                why = format!("{why}: {}", report.refusal);
            }
            failed(Fault::Restarted, why)
        }
        NodeRole::SteppedDown => PrimaryHealth::SteppedDown {
            drained: report.drained,
        },
        NodeRole::Unassigned | NodeRole::Follower => {
            let why = format!("{name} does not report itself as primary yet");
            PrimaryHealth::Adopting { why }
        }
        NodeRole::Primary => {
            if let Some(why) = stuck_write_path(observation, view, report) {
                failed(Fault::WritePathStuck, why)
            } else if let Some(why) = isolated_from_followers(observation, view, report) {
                failed(Fault::Unreachable, why)
            } else {
                PrimaryHealth::Healthy
            }
        }
    }
}

/// Detects a primary that only the operator still reaches, so that none of its writes can be
/// acknowledged.
///
/// At least two followers must have lost it, since a single one could do no better as primary, and
/// one of them must be in sync. A primary that may go alone does that instead of failing over in
/// two cases: when failover is manual, and when it has just been promoted, because then all nodes
/// may be partitioned from each other.
fn isolated_from_followers(
    observation: &Observation,
    view: &View,
    report: &NodeReport,
) -> Option<String> {
    let cluster = &observation.cluster;
    let timeout =
        Micros::from_millis(limits::PRIMARY_ISOLATED_MS).max(cluster.thresholds.silence_min);
    let has_lost_primary = |follower: &&NodeReport| {
        let link = follower.link.filter(|link| link_lost(observation, link));
        follower.epoch() == view.epoch && link.is_some_and(|link| link.silent >= timeout)
    };
    let witnesses: Vec<&NodeReport> = observation
        .live_reports()
        .filter(has_lost_primary)
        .collect();
    // Right after a promotion there is no standby, and the nodes that were in sync before still
    // are.
    let in_sync = if view.can_acknowledge() {
        &view.synchronous
    } else {
        &view.complete
    };
    let has_successor = witnesses
        .iter()
        .any(|witness| in_sync.contains(&witness.node));
    let reaches_a_follower = report
        .peers
        .iter()
        .any(|peer| peer_alive(observation, peer));
    let goes_alone = cluster.may_go_alone && !(cluster.automatic && view.can_acknowledge());
    if goes_alone || reaches_a_follower || !has_successor || witnesses.len() < 2 {
        return None;
    }
    let name = &report.node.name;
    let names = join_names(witnesses.iter().map(|witness| &witness.node), " and ");
    Some(format!(
        "{name} reaches no other node, and {names} have lost it"
    ))
}

/// Detects a primary whose own disk is blocking writes or their responses.
fn stuck_write_path(observation: &Observation, view: &View, report: &NodeReport) -> Option<String> {
    let name = &report.node.name;
    let timeout = observation.cluster.stuck_write_timeout;
    if let Some(stall) = &report.stall
        && stall.local_disk
        && stall.waiting >= timeout
        && !view.synchronous.is_empty()
    {
        return Some(format!(
            "writes on {name} have waited for its own disk for {} ms",
            stall.waiting.as_millis()
        ));
    }

    // Without a standby, writes wait anyway, so a stall says nothing about the disk. But no node
    // can catch up from a primary whose log is hung.
    let is_successor = |node: &NodeId| {
        let obstacles = [Obstacle::Refuses, Obstacle::DiskHung];
        observation
            .live(node)
            .is_some_and(|other| could_lead(observation, other, &obstacles))
    };
    if !view.can_acknowledge()
        && report.syncing >= timeout
        && view.complete.iter().any(is_successor)
    {
        let hung_ms = report.syncing.as_millis();
        return Some(format!("the log of {name} has been stuck for {hung_ms} ms"));
    }

    // An expensive entry, such as a large range delete, is slow on every node, though not equally
    // slow. The primary counts as stuck only once a standby has applied more.
    if report.applying < disk::apply_timeout(observation) {
        return None;
    }
    let standby = view.synchronous.iter().find(|node| {
        observation
            .live(node)
            .is_some_and(|other| other.applying == Micros(0) && other.applied > report.applied)
    })?;
    Some(format!(
        "the state machine of {name} has been stuck for {} ms, and {} has applied more",
        report.applying.as_millis(),
        standby.name
    ))
}
