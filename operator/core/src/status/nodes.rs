//! The per-node rows in `status.nodes`, and the condition `SlowNodes`.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use standby_api::NodeStatus;
use standby_api::reasons::ConditionReason;

use super::fields::truncate_text;
use super::inputs::Inputs;
use super::problem::{Aspect, Problem};
use crate::health::compatibility::mismatch;
use crate::health::connectivity::is_resyncing;
use crate::health::disk;
use crate::limits;
use crate::model::{
    DesiredResources, LinkState, NodeFacts, NodeRole, PodFacts, PvcFacts, Shortage, Stream,
    role_in, saturating_i64,
};
use crate::rules::damage;

pub(super) fn rows(inputs: Inputs<'_>) -> Vec<NodeStatus> {
    inputs
        .observation
        .nodes
        .iter()
        .map(|(name, facts)| row(inputs, name, facts))
        .collect()
}

fn row(inputs: Inputs<'_>, name: &str, facts: &NodeFacts) -> NodeStatus {
    let observation = inputs.observation;
    let previous = inputs
        .previous
        .and_then(|status| status.nodes.iter().find(|row| row.name == name));
    let verdict = inputs
        .plan
        .candidates
        .iter()
        .find(|verdict| verdict.name == name);
    let slow = inputs.plan.slow_nodes.iter().find(|node| node.name == name);
    let has_black_hole = slow.is_some_and(|node| node.shortage == Some(Shortage::BlackHole));
    let (healthy, reason) = match check_health(inputs, name, facts) {
        Ok(activity) if has_black_hole => (true, format!("{activity}, but has an MTU black hole")),
        Err(problem) if has_black_hole => (false, format!("{problem}; it has an MTU black hole")),
        Ok(activity) if slow.is_some() => (true, format!("{activity}, but is slow")),
        Ok(activity) if observation.has_holes(name) => {
            (true, format!("{activity}; its history has holes"))
        }
        Ok(activity) => (true, activity.to_owned()),
        Err(problem) => (false, problem),
    };
    let unchanged_since = previous
        .filter(|row| row.healthy == healthy)
        .and_then(|row| row.since.clone());
    let report = facts.report.as_ref();
    let pod = facts.pod.as_ref();
    // The next operator must know what may be lost. So an unreachable node's commit index is kept,
    // and that of a rolled-back or emptied node falls only once a primary serves.
    let reported = report.map(|report| saturating_i64(report.commit.0));
    let stored = previous.and_then(|row| row.commit_index);
    let commit_index = if observation.live_reports().any(|report| report.serving) {
        reported.or(stored)
    } else {
        reported.max(stored)
    };
    let lag = report
        .zip(observation.live_primary())
        .map(|(report, primary)| saturating_i64(primary.commit.0.saturating_sub(report.applied.0)));
    let peers = slow.into_iter().flat_map(|node| &node.peers);
    NodeStatus {
        name: name.to_owned(),
        role: role_in(observation.view(), name),
        volume: report.map(|report| report.node.volume.0.clone()),
        host: pod.and_then(|pod| pod.host.clone()),
        zone: pod.and_then(|pod| pod.zone.clone()),
        applied_index: report.map(|report| saturating_i64(report.applied.0)),
        commit_index,
        lag,
        healthy,
        reason: truncate_text(&reason),
        since: unchanged_since.or(Some(Time(inputs.moment.wall))),
        promotable: verdict.is_some_and(|verdict| verdict.promotable),
        promotable_reason: truncate_text(verdict.map_or("not evaluated", |verdict| &verdict.why)),
        has_holes: observation.has_holes(name),
        slow_latency_micros: slow.map(|node| saturating_i64(node.latency.0)),
        peer_latency_micros: peers.map(|(_, latency)| saturating_i64(latency.0)).min(),
    }
}

/// The problems of `SlowNodes`.
pub(super) fn slow(inputs: Inputs<'_>) -> impl Iterator<Item = Problem> {
    inputs.plan.slow_nodes.iter().map(move |node| {
        let reason = if inputs.observation.view_needs(&node.name) {
            ConditionReason::WritesDelayed
        } else {
            ConditionReason::ReplicaSlow
        };
        Aspect::Latency.problem(reason, node.to_string())
    })
}

/// The problem of `SlowNodes` if the large reads of some nodes get no turn.
pub(super) fn delayed_reads(inputs: Inputs<'_>) -> Option<Problem> {
    let is_delaying = |facts: &NodeFacts| {
        facts
            .live()
            .is_some_and(|live| live.pressure.delays_reads())
    };
    let nodes = inputs.observation.all_nodes();
    let names = nodes.filter_map(|(name, facts)| is_delaying(facts).then_some(name.as_str()));
    let names = Vec::from_iter(names);
    (!names.is_empty()).then(|| {
        let message = format!(
            "large reads have waited for more than {} s on {}",
            limits::READS_DELAYED_AFTER_MS / 1_000,
            names.join(", ")
        );
        let remedy = "find the client that reads the most with `kubectl standby top`, or raise \
                      the CPU and the memory in spec.resources";
        let problem = Aspect::Latency.problem(ConditionReason::ReadsDelayed, message);
        problem.with_remedy(remedy)
    })
}

/// The wanted nodes that have no healthy row.
pub(super) fn unhealthy<'a>(inputs: Inputs<'a>, rows: &[NodeStatus]) -> Vec<&'a str> {
    let wanted = inputs.observation.cluster.wanted.iter().map(String::as_str);
    let is_healthy = |name: &str| rows.iter().any(|row| row.healthy && row.name == name);
    wanted.filter(|name| !is_healthy(name)).collect()
}

/// Describes what a healthy node is doing (`Ok`), or what is wrong with it (`Err`).
pub(super) fn check_health(
    inputs: Inputs<'_>,
    name: &str,
    facts: &NodeFacts,
) -> Result<&'static str, String> {
    let observation = inputs.observation;
    if let Some(held) = facts.held.as_ref().filter(|_| facts.live().is_none()) {
        return Err(held.to_string());
    }
    let pod = facts.pod.as_ref().ok_or("it has no pod")?;
    if let Some(mismatch) = mismatch(observation, name, facts) {
        return Err(mismatch.message);
    }
    let Some(report) = facts.live() else {
        // Why the container is not running is more useful than the resulting connection error.
        return Err(match &facts.stream {
            _ if facts.pvc.iter().any(|pvc| pvc.lost) => "its volume is lost".into(),
            _ if pod.container.exited && !pod.container.termination_message.is_empty() => format!(
                "its container has terminated ({}): {}",
                pod.container.exit_reason, pod.container.termination_message
            ),
            Stream::Lost(_) if pod.container.exited => {
                format!(
                    "its container has terminated ({})",
                    pod.container.exit_reason
                )
            }
            _ if pod.host.is_none()
                && let Some(pvc) = facts.pvc.as_ref().filter(|pvc| pvc.is_pending()) =>
            {
                describe_pending_pvc(observation.cluster.desired_for(name), pvc, pod)
            }
            _ if !pod.waiting_reason.is_empty() => pod.waiting_reason.clone(),
            Stream::Lost(loss) => loss.to_string().lines().next().unwrap_or("lost").to_owned(),
            Stream::None | Stream::Alive => "it has not reported yet".into(),
        });
    };
    if report.refuses() {
        return Err(report.refusal.clone());
    }
    if let Some(why) = &report.refused_command {
        return Err(format!("it refused a command: {why}"));
    }
    if let Some(scrub) = facts.scrub().filter(|_| report.is_damaged()) {
        return Err(format!("it is damaged ({})", damage::summary(scrub)));
    }
    if report.disk_full && report.storage.inodes_low {
        return Err("its disk is out of inodes".to_owned());
    }
    if report.disk_full {
        return Err(format!(
            "its disk is full: {} bytes free",
            report.disk_free_bytes
        ));
    }
    if disk::is_hung(observation, report) {
        return Err("its disk is hung".into());
    }
    let link = report.link.map(|link| link.state);
    if let Some(progress) = inputs.plan.resyncs.get(name)
        && (link == Some(LinkState::Up) || is_resyncing(observation, name))
    {
        return Err(format!("it {progress}"));
    }
    let problem = match report.role {
        NodeRole::Primary if let Some(shortage) = report.shortage() => {
            return Err(format!("it refuses writes: {}", shortage.message));
        }
        NodeRole::Primary if report.serving => return Ok("it accepts writes"),
        NodeRole::Primary => "it is primary but not serving yet",
        NodeRole::SteppedDown => "it has stepped down",
        NodeRole::Restarted => "it restarted and waits for a new view",
        NodeRole::Unassigned if observation.view().is_none() => "it waits for the first view",
        NodeRole::Unassigned => "it has not adopted a view",
        NodeRole::Follower => match link {
            Some(LinkState::Up) => return Ok("it follows the primary"),
            Some(LinkState::Refused) => "the primary refuses its connection",
            Some(LinkState::NotPrimary) => "the node it follows is not primary",
            Some(LinkState::Silent) => "it receives nothing from the primary",
            Some(LinkState::Unknown) | None => "it does not follow the primary yet",
        },
    };
    Err(problem.into())
}

/// The scheduler never names the storage class. Most classes provide a volume only once the pod has a
/// host, so any other complaint of the scheduler is the cause.
fn describe_pending_pvc(desired: &DesiredResources, pvc: &PvcFacts, pod: &PodFacts) -> String {
    let class = pvc
        .class
        .as_ref()
        .map_or_default(|class| format!(" {class}"));
    let waits = format!("its PVC waits for a volume of its storage class{class}");
    if desired.storage_class_exists == Some(false) && pvc.class == desired.storage_class {
        format!("{waits}, which does not exist: create it, or correct storage.storageClassName")
    } else if pod.waiting_reason.is_empty() {
        waits
    } else if pod.waiting_reason.contains("unbound immediate") {
        format!("{waits} ({})", pod.waiting_reason)
    } else {
        pod.waiting_reason.clone()
    }
}
