//! Derives the one-line summary in `status.phase` from the problems.

use standby_api::reasons::{BackupReason, ConditionReason as Reason, Phase};

use super::fields::truncate;
use super::inputs::Inputs;
use super::problem::{Aspect, Problem, Problems};
use super::readiness::standby_shortfall;
use crate::model::PhaseExt;
use crate::plan::RolloutStep;
use crate::rules::damage;

/// The length limit of the summary, in characters.
const HEADLINE_LENGTH_MAX: usize = 250;

/// The summary and its explanation: those of the most urgent problem, or else of the phase.
/// `unhealthy` lists the wanted nodes that are not healthy.
pub(super) fn headline(
    inputs: Inputs<'_>,
    problems: &Problems,
    unhealthy: &[&str],
) -> (String, String) {
    let plan = inputs.plan;
    if plan.withheld.is_some() {
        return ("Paused".into(), plan.why.clone());
    }
    let leading = problems
        .list
        .iter()
        .filter(|problem| says_more_than(problem, plan.phase))
        .filter_map(|problem| Some((problem, title(inputs, problem, unhealthy)?)))
        // A blocked replacement explains why a node is missing.
        .min_by_key(|(problem, _)| match problem.reason {
            Reason::VolumeReplacementBlocked => problem.impact.min(Aspect::Change),
            _ => problem.impact,
        });
    match leading {
        Some((problem, title)) => (
            truncate(&title, HEADLINE_LENGTH_MAX),
            Vec::from_iter(problem.sentences()).join("; "),
        ),
        None => (plan.phase.headline().into(), plan.why.clone()),
    }
}

/// Any problem says more than a steady phase. Any other phase is a problem itself, and gives way only
/// to what may prolong it.
fn says_more_than(problem: &Problem, phase: Phase) -> bool {
    match problem.impact {
        _ if phase.is_steady() => true,
        Aspect::Stall if problem.reason == Reason::ObjectRefused => !phase.is_stalled(),
        Aspect::Stall => {
            phase.has_stable_primary() || matches!(phase, Phase::Surveying | Phase::AwaitingNodes)
        }
        Aspect::Restore => phase == Phase::AwaitingNodes,
        _ => false,
    }
}

/// The summary of `problem`. It has none if the user has chosen it, or another problem repeats it.
fn title(inputs: Inputs<'_>, problem: &Problem, unhealthy: &[&str]) -> Option<String> {
    use Aspect as A;
    use BackupReason as B;

    let (plan, reason) = (inputs.plan, problem.reason);
    Some(match (problem.impact, reason) {
        (A::Writes, Reason::DiskFull | Reason::MemoryFull | Reason::QuotaReached) => {
            "Writes are refused: out of space".into()
        }
        (A::Writes, _)
        | (A::Change | A::Redundancy, Reason::Phase(_) | Reason::SingleHost)
        | (_, Reason::BackupReason(B::NoArchive | B::NotRestored | B::Suspended)) => return None,
        (A::Stall, _) | (_, Reason::VolumeReplacementBlocked) => {
            format!("Waiting for user action: {}", obstacle(reason, plan.phase))
        }
        (A::Restore, Reason::BackupReason(B::Restoring)) => "Restoring".into(),
        (A::Restore, Reason::BackupReason(B::Mirroring)) => "Following etcd".into(),
        (A::Restore, Reason::BackupReason(B::CuttingOver)) => "Cutover in progress".into(),
        (A::Restore, Reason::BackupReason(B::SourceRunning)) => "Waiting for etcd to stop".into(),
        (A::Restore, _) => "Waiting for the mirror".into(),
        (A::Upstream, _) => format!("Replica cluster, not replicating: {reason}"),
        (A::Damage, _) => {
            let names = damage::damaged(inputs.observation).map(|(name, _)| name.as_str());
            match Vec::from_iter(names).as_slice() {
                [] => "The nodes' data differs".into(),
                names => format!("Damaged data on {}", names.join(", ")),
            }
        }
        (A::Change, _) => match &plan.class_change {
            Some(progress) => format!("Replacing volumes: {progress}"),
            None => rollout_progress(&plan.rollout)?,
        },
        (_, Reason::Degraded) => Phase::Alone.headline().into(),
        (A::Readiness, _) => match (unhealthy, standby_shortfall(inputs.observation)) {
            ([], Some(shortfall)) => format!("Degraded: {shortfall}"),
            ([], None) => format!("Not ready: {reason}"),
            ([name], _) if let Some(resync) = plan.resyncs.get(*name) => format!("{name} {resync}"),
            _ => format!("Waiting for {}", unhealthy.join(", ")),
        },
        (A::Latency, Reason::ReadsDelayed) => "Large reads are delayed".into(),
        (A::Latency, _) => {
            let slow = plan.slow_nodes.iter().map(|node| match node.shortage {
                Some(shortage) => format!("{} is slow ({})", node.name, shortage.label()),
                None => format!("{} is slow ({} ms)", node.name, node.latency.as_millis()),
            });
            Vec::from_iter(slow).join(", ")
        }
        (A::Storage, _) => format!("The database needs attention: {reason}"),
        (A::Import, _) => "Import in progress".into(),
        (A::Backups, Reason::BackupReason(B::AwaitingFirstBackup)) => {
            "Waiting for the first backup".into()
        }
        (A::Backups, _) => format!("Backups are failing: {reason}"),
        (A::Groups, _) => format!("A replica group is not in sync: {reason}"),
        (A::Sites, _) => format!("A site is not connected: {reason}"),
        (A::Services, _) => "The API server refuses a Service".into(),
        (A::Relay, _) => format!("The relay is not ready: {reason}"),
        (A::EarlierArchive, _) => "The store has backups of an earlier cluster".into(),
        (A::Spec, Reason::ObjectRefused) => "The API server refuses an object".into(),
        (A::Spec, _) => rollout_progress(&plan.rollout)
            .unwrap_or_else(|| format!("Pending: {}", problem.message)),
        (A::Redundancy, _) => format!("Degraded: {reason}"),
    })
}

/// What the administrator must deal with. A reason without words of its own stands for itself.
fn obstacle(reason: Reason, phase: Phase) -> &'static str {
    match reason {
        Reason::Invalid => "the spec is invalid",
        Reason::ObjectRefused => "the API server refuses an object",
        Reason::CertificateExpired => "a certificate has expired",
        Reason::RolledBack => "the new pod spec was rolled back",
        Reason::MemoryFull | Reason::QuotaReached => "a limit is too low for the data",
        Reason::VolumeReplacementBlocked => "the volumes cannot be replaced",
        Reason::NodesNotHealthy => "a node does not start",
        Reason::NoSynchronousNode => "writes wait for a standby",
        Reason::UnsupportedImage | Reason::InterfaceMismatch => {
            "a node's image or volume does not suit this cluster"
        }
        _ if phase == Phase::Surveying => "the search for earlier data does not finish",
        Reason::BackupReason(_) if phase == Phase::AwaitingNodes => "the restore failed",
        Reason::BackupReason(_) => "the mirror is stuck",
        Reason::Phase(_) => "writes have stopped",
        other => other.as_str(),
    }
}

/// The progress of a rolling update. `None` if there is none, or if it is not waiting for a
/// particular node.
fn rollout_progress(step: &RolloutStep) -> Option<String> {
    let (state, left) = match step {
        RolloutStep::Replace { node, left, .. } | RolloutStep::Demote { node, left, .. } => {
            (format!("{node} is next"), left)
        }
        RolloutStep::Waiting { on, left, .. } => (format!("waiting for {}", on.as_ref()?), left),
        RolloutStep::Done => return None,
    };
    let pods = if *left == 1 { "pod" } else { "pods" };
    Some(format!("Rolling update: {state}, {left} {pods} left"))
}
