//! Assesses a cluster without a current view object: a new cluster, or one whose view was lost or
//! restored from a backup (V10).

use std::cmp::Reverse;
use std::collections::BTreeSet;

use standby_api::names;
use standby_api::reasons::Phase;
use standby_core::{Epoch, Index, NodeId, View};

use super::situation::{Situation, ViewRecovery};
use crate::health::compatibility::has_other_interface;
use crate::health::eligibility::{Obstacle, could_lead};
use crate::model::{
    NodeFacts, NodeReport, NodeRole, Observation, PodFacts, PvcFacts, Recorded, Recovery, Start,
};
use crate::rules::candidates::{self, Vacancy};
use crate::rules::{Context, data_loss, longest_log, restore, takeover_grace};
use crate::spec::requests::RecoveryApproval;

/// Whether nodes have adopted a later view than the recorded one, or may still report one.
pub(super) fn view_may_be_stale(ctx: Context<'_>) -> bool {
    ctx.observation.view().is_none_or(|view| {
        !superseding_views(ctx, view).is_empty()
            || !takeover_grace::pending_nodes(ctx, view).is_empty()
    })
}

/// The known views that are later than `recorded` or conflict with it: those that nodes have
/// adopted, and one that was recorded before a restore.
fn superseding_views<'a>(ctx: Context<'a>, recorded: &View) -> Vec<&'a View> {
    let supersedes = |adopted: &&View| {
        let conflicts = adopted.epoch == recorded.epoch && !adopted.agrees_with(recorded);
        adopted.cluster_id == recorded.cluster_id && (adopted.epoch > recorded.epoch || conflicts)
    };
    adopted_views(ctx.observation)
        .filter(supersedes)
        .chain(ctx.tracker.recorded_above(ctx.observation, recorded.epoch))
        .collect()
}

fn adopted_views(observation: &Observation) -> impl Iterator<Item = &View> {
    observation
        .last_reports()
        .filter_map(|report| report.view.as_ref())
}

/// Assesses the recovery of `recorded`. Returns `None` if no known view supersedes it.
pub(super) fn assess_stale_view(ctx: Context<'_>, recorded: &View) -> Option<Situation> {
    let highest = superseding_views(ctx, recorded)
        .into_iter()
        .max_by_key(|view| view.epoch)?;
    Some(assess_recovery(ctx, Some(recorded), highest, None))
}

/// There is no view object. A first view is created only if no volume has ever had one (V10).
pub(super) fn assess_missing_view(ctx: Context<'_>, start: &Start) -> Situation {
    let Some(adopted) = adopted_views(ctx.observation).max_by_key(|view| view.epoch) else {
        return assess_first_view(ctx, start);
    };
    let recorded_earlier = ctx.tracker.recorded_above(ctx.observation, adopted.epoch);
    assess_recovery(ctx, None, recorded_earlier.unwrap_or(adopted), None)
}

/// Assesses the recovery with which retained volumes begin a new history, if they must.
pub(super) fn assess_jump(ctx: Context<'_>, start: &Start) -> Option<Situation> {
    start.jump?;
    let recorded = ctx.observation.view();
    let views = adopted_views(ctx.observation).chain(recorded);
    let highest = views.max_by_key(|view| view.epoch)?;
    Some(assess_recovery(ctx, recorded, highest, Some(start)))
}

/// The approval that the jump of `start` stands for. The user's choice also covers the volumes that no
/// longer exist, but not a node that may still report.
fn jump_approval(
    observation: &Observation,
    start: &Start,
    is_blocked: bool,
) -> Option<RecoveryApproval> {
    let is_settled = |facts: &NodeFacts| facts.live().is_some() || has_never_run(facts);
    let is_covered = !is_blocked || (start.is_chosen && observation.nodes.values().all(is_settled));
    let (by, why) = if start.is_chosen {
        (
            names::ANNOTATION_START_FROM,
            "the retained volumes were chosen",
        )
    } else {
        (
            "standby-operator",
            "the volumes were taken back to an earlier state",
        )
    };
    is_covered.then(|| RecoveryApproval {
        cluster: String::new(),
        epoch: 0,
        loses_up_to: None,
        by: by.to_owned(),
        why: format!("{why}, and may lack acknowledged writes"),
    })
}

fn assess_first_view(ctx: Context<'_>, start: &Start) -> Situation {
    let observation = ctx.observation;
    let unused_volumes = unused_volumes(ctx);
    let mut blockers = Vec::from_iter(restore::first_view_blocker(observation, start));
    for (name, facts) in &observation.nodes {
        // Surplus nodes must report too, because their volumes may hold data. Those with new
        // volumes are exempt: they may be unschedulable and never report.
        if !observation.wanted(name) && unused_volumes.contains(name) {
            continue;
        }
        match facts.live() {
            Some(report) if report.refuses() => {
                blockers.push(format!("{name} refuses: {}", report.refusal));
            }
            Some(report) if report.cluster_id != observation.cluster.id => {
                blockers.push(format!("{name} belongs to cluster {}", report.cluster_id));
            }
            Some(report) if !could_lead(observation, report, &[Obstacle::UnsupportedImage]) => {
                blockers.push(Obstacle::UnsupportedImage.describe(name, report));
            }
            Some(_) => {}
            None => blockers.push(match facts.active_pod() {
                Some(pod) if pod.waits_on_error() => {
                    format!("{name} does not start ({})", pod.waiting_reason)
                }
                _ => format!("{name} has not reported"),
            }),
        }
    }
    let wanted = &observation.cluster.wanted;
    for name in wanted
        .iter()
        .filter(|name| observation.node(name).is_none())
    {
        blockers.push(format!("{name} does not exist yet"));
    }
    match first_primary(observation) {
        Some(report) if blockers.is_empty() => {
            let why = "there is no view, and every node reports a volume that never had one";
            Situation {
                next_primary: Some(report.node.clone()),
                ..Situation::new(Phase::FirstView, why)
            }
        }
        _ => {
            let why = format!(
                "the first view waits for every node: {}",
                blockers.join("; ")
            );
            Situation {
                unused_volumes,
                ..Situation::new(Phase::AwaitingNodes, why)
            }
        }
    }
}

/// Assesses a cluster that is being deleted, and finds the volumes that it never used.
pub(super) fn assess_deletion(ctx: Context<'_>) -> Situation {
    let observation = ctx.observation;
    let mut situation = Situation::new(Phase::Deleting, "the cluster is being deleted");
    // A replica cluster has data without a view.
    if observation.recorded == Recorded::Absent
        && !observation.cluster.sites.is_replica()
        && !restore::had_view(ctx)
    {
        situation.unused_volumes = unused_volumes(ctx);
    }
    situation
}

/// A restore gives only the first node its data. Without one, any node will do.
fn first_primary(observation: &Observation) -> Option<&NodeReport> {
    let mut candidates = (observation.cluster.wanted.iter())
        .filter(|name| !observation.is_fenced(name))
        .filter_map(|name| observation.live_by_name(name));
    if observation.live_reports().any(restore::has_data) {
        return candidates.next();
    }
    candidates.min_by_key(|report| {
        let name = &report.node.name;
        (
            observation.preference_rank(name),
            observation.cluster.primary_crowding(name),
        )
    })
}

/// The nodes whose volumes cannot hold an acknowledged write: their PVCs were created for this
/// object, and it never had a view (V1). This excludes volumes adopted from an earlier cluster
/// (V10) and nodes that report anything unusual about their volume.
fn unused_volumes(ctx: Context<'_>) -> BTreeSet<String> {
    let observation = ctx.observation;
    if observation.cluster.had_view || ctx.tracker.recorded_above(observation, Epoch(0)).is_some() {
        return BTreeSet::new();
    }
    let is_unremarkable =
        |report: &NodeReport| !report.refuses() && report.cluster_id == observation.cluster.id;
    let is_unused = |facts: &NodeFacts| {
        let is_foreign = facts
            .pod
            .as_ref()
            .is_some_and(|pod| pod.container.found_foreign_volume());
        facts.pvc_created_for_cluster
            && !is_foreign
            && !has_other_interface(facts)
            && facts.report.as_ref().is_none_or(is_unremarkable)
    };
    observation
        .nodes
        .iter()
        .filter(|(_, facts)| is_unused(facts))
        .map(|(name, _)| name.clone())
        .collect()
}

/// The view object is missing or superseded by `highest` (V10), or the volumes must make the jump of
/// `jumping`.
fn assess_recovery(
    ctx: Context<'_>,
    recorded: Option<&View>,
    highest: &View,
    jumping: Option<&Start>,
) -> Situation {
    let observation = ctx.observation;
    let Survey {
        mut blockers,
        evidence,
    } = survey(observation, highest);
    // If only the object was lost, a working primary keeps its role.
    let working_primary = observation
        .live(&highest.primary)
        .filter(|report| report.role == NodeRole::Primary && !report.refuses());
    let successors = candidates::successors(ctx, highest, Vacancy::Restart);
    // A node that reports from a different volume will not return with the old one, so only
    // unreachable nodes count.
    let is_unreachable = |name| observation.live_by_name(name).is_none();
    let may_lack_writes = working_primary.is_none()
        && longest_log::possibly_ahead(observation, highest, &successors)
            .into_iter()
            .any(is_unreachable);
    let mut next_primary = working_primary
        .map(|report| &report.node)
        .or(successors.first())
        .cloned();
    if next_primary.is_none() {
        blockers.push(no_successor_reason(ctx, highest));
    }
    let mut recovery = Recovery {
        above: highest.epoch,
        evidence: evidence.join(", "),
        loses_up_to: None,
        approval: None,
    };
    let mismatch = describe_mismatch(observation, recorded, highest);
    let implied = jumping.and_then(|start| jump_approval(observation, start, !blockers.is_empty()));
    let (phase, why) = if let Some(approval) = implied
        && let Some(primary) = next_primary
            .clone()
            .or_else(|| last_resort_primary(observation))
    {
        let why = format!("{}, so a new history begins", approval.why);
        (next_primary, recovery.approval) = (Some(primary), Some(approval));
        (Phase::Recovering, why)
    } else if blockers.is_empty() {
        (
            Phase::Recovering,
            format!("{mismatch}, and every node has reported"),
        )
    } else {
        blockers.sort();
        blockers.dedup();
        let blockers = blockers.join("; ");
        // Losing known acknowledged writes needs a stronger approval than skipping an unreachable
        // node.
        if next_primary.is_none() || may_lack_writes {
            recovery.loses_up_to = Some(data_loss::highest_at_risk(ctx, highest));
        }
        next_primary = next_primary.or_else(|| last_resort_primary(observation));
        if next_primary.is_some() {
            recovery.approval = valid_approval(observation, highest, recovery.loses_up_to);
        }
        match &recovery.approval {
            Some(approval) => (
                Phase::Recovering,
                format!(
                    "{mismatch}; {} approved recovery although not every node has reported: \
                     {blockers}",
                    approval.by
                ),
            ),
            None => (
                Phase::RecoveryBlocked,
                format!("{mismatch}; recovery without loss needs every node: {blockers}"),
            ),
        }
    };
    let highest = highest.clone();
    Situation {
        next_primary,
        view_recovery: Some(ViewRecovery { highest, recovery }),
        ..Situation::new(phase, why)
    }
}

/// The administrator's recovery approval, if it covers `highest` and the entries `at_risk`.
fn valid_approval(
    observation: &Observation,
    highest: &View,
    at_risk: Option<Index>,
) -> Option<RecoveryApproval> {
    let approval = observation.cluster.requests.accept_recovery.as_ref()?;
    data_loss::check_recovery_approval(observation, approval, highest, at_risk).ok()?;
    Some(approval.clone())
}

fn describe_mismatch(observation: &Observation, recorded: Option<&View>, highest: &View) -> String {
    let object = match recorded {
        Some(view) => format!("the view object is at epoch {}", view.epoch),
        None => "there is no view object".to_owned(),
    };
    if adopted_views(observation).any(|adopted| adopted == highest) {
        format!("{object}, but nodes have adopted epoch {}", highest.epoch)
    } else {
        format!("{object}, but epoch {} was recorded before", highest.epoch)
    }
}

fn no_successor_reason(ctx: Context<'_>, highest: &View) -> String {
    let disqualified: Vec<String> = highest
        .complete
        .iter()
        .filter_map(|node| {
            let why = candidates::disqualification(ctx, highest, ctx.observation.live(node)?)?;
            Some(format!("{}: {why}", node.name))
        })
        .collect();
    let epoch = highest.epoch;
    if disqualified.is_empty() {
        format!("no complete node of epoch {epoch} can be reached")
    } else {
        format!(
            "no complete node of epoch {epoch} can lead ({})",
            disqualified.join("; ")
        )
    }
}

/// The eligible node with the longest log. With approval, it is promoted when no complete node can
/// be.
fn last_resort_primary(observation: &Observation) -> Option<NodeId> {
    let obstacles = [
        Obstacle::Refuses,
        Obstacle::NotMemberOf(&observation.cluster.id),
    ];
    observation
        .nodes
        .iter()
        .filter(|(name, _)| !observation.is_fenced(name))
        .filter_map(|(_, facts)| facts.live())
        .filter(|report| could_lead(observation, report, &obstacles))
        .max_by_key(|report| (report.last, Reverse(&report.node)))
        .map(|report| report.node.clone())
}

/// What the nodes report about the highest view.
struct Survey {
    /// Why recovery needs an approval: nodes that are unreachable or contradict the view.
    blockers: Vec<String>,
    /// What the other nodes reported.
    evidence: Vec<String>,
}

fn survey(observation: &Observation, highest: &View) -> Survey {
    let mut blockers = Vec::new();
    let mut evidence = Vec::new();
    for (name, facts) in &observation.nodes {
        match facts.live() {
            Some(report) => evidence.push(format!("{name} epoch {}", report.epoch())),
            None if has_never_run(facts) => evidence.push(format!("{name} has no volume yet")),
            None => blockers.push(format!("{name} is unreachable")),
        }
    }
    for name in &observation.cluster.wanted {
        if observation.node(name).is_none() {
            blockers.push(format!("{name} does not exist"));
        }
    }
    for node in highest.complete.iter().chain(&highest.synchronous) {
        if observation.live(node).is_none() {
            blockers.push(format!("{node} of epoch {} is unreachable", highest.epoch));
        }
    }
    if highest.cluster_id != observation.cluster.id {
        blockers.push(format!("it is a view of cluster {}", highest.cluster_id));
    }
    let conflicts = |view: &View| view.epoch == highest.epoch && !view.agrees_with(highest);
    for report in observation.last_reports() {
        if report.view.as_ref().is_some_and(conflicts) {
            blockers.push(format!(
                "{} has a conflicting view of epoch {}",
                report.node, highest.epoch
            ));
        }
    }
    Survey { blockers, evidence }
}

/// Whether a node cannot have stored a view, because its pod is unschedulable and its PVC is
/// unbound.
fn has_never_run(facts: &NodeFacts) -> bool {
    let is_unbound = |pvc: &PvcFacts| pvc.volume.is_none() && pvc.is_usable();
    facts.pvc.as_ref().is_some_and(is_unbound)
        && facts.pod.as_ref().is_some_and(PodFacts::is_unschedulable)
}
