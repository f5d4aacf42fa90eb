//! Explains the outcome of each user request. Accepted requests are carried out through the
//! assessment, which applies the same rules.

mod site;

pub use standby_api::OrderOutcome as Outcome;
use standby_api::reasons::{Fault, Phase};
use standby_core::{Epoch, View};

use crate::assess::{Situation, ViewRecovery};
use crate::health::standby::{self, StandbyHealth};
use crate::model::{NodeReport, Observation, PhaseExt, StartVerdict, saturating_i64};
use crate::rules::switchover::{self, Readiness};
use crate::rules::{Context, candidates, data_loss};
use crate::spec::requests::{DataLossApproval, NodeRequest, RecoveryApproval};
use crate::tracker::{Tracker, Writer};

/// A request with its outcome.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RequestVerdict {
    /// The annotation's name without its prefix.
    pub name: String,
    /// The annotation's value.
    pub value: String,
    /// The outcome.
    pub outcome: Outcome,
    /// The reason for the outcome.
    pub reason: String,
}

/// An outcome and its reason.
pub(super) type Verdict = (Outcome, String);

pub(super) fn accepted(reason: impl Into<String>) -> Verdict {
    (Outcome::Accepted, reason.into())
}

pub(super) fn done(reason: impl Into<String>) -> Verdict {
    (Outcome::Done, reason.into())
}

pub(super) fn refused(reason: impl Into<String>) -> Verdict {
    (Outcome::Refused, reason.into())
}

/// The request names a past epoch or a pod that is gone, so it may or may not have been carried out.
pub(super) fn expired(reason: impl Into<String>) -> Verdict {
    (Outcome::Void, reason.into())
}

pub(super) fn waiting(situation: &Situation) -> Verdict {
    accepted(format!("waiting: {}", situation.why))
}

/// A verdict for each request annotation on the cluster.
pub(super) fn verdicts(ctx: Context<'_>, situation: &Situation) -> Vec<RequestVerdict> {
    ctx.observation
        .cluster
        .requests
        .given
        .iter()
        .filter_map(|request| {
            let (outcome, reason) = match &request.error {
                Some(error) => refused(error.to_string()),
                None => verdict(ctx, situation, &request.name)?,
            };
            Some(RequestVerdict {
                name: request.name.clone(),
                value: request.value.clone(),
                outcome,
                reason,
            })
        })
        .collect()
}

fn verdict(ctx: Context<'_>, situation: &Situation, name: &str) -> Option<Verdict> {
    let observation = ctx.observation;
    let requests = &observation.cluster.requests;
    let target = match name {
        "switchover" => requests.switchover.as_ref().map(|request| &request.node),
        "promote" => requests.promote.as_ref().map(|request| &request.node),
        "accept-data-loss" => requests
            .accept_data_loss
            .as_ref()
            .map(|approval| &approval.node),
        _ => None,
    };
    if let Some(node) = target.filter(|node| observation.is_never_promoted(node)) {
        return Some(refused(format!(
            "{node} never takes over: its group has promotion: Never"
        )));
    }
    match name {
        "fence" => Some(fence(observation)),
        "restart" => Some(restart(observation)),
        "start-from" => Some(start_from(observation, situation)),
        "revoke-certificates" => Some(revocation(ctx)),
        "paused" if requests.paused => Some(done("the operator changes nothing")),
        _ => verdict_from_view(ctx, situation, name),
    }
}

/// The verdict on a request whose outcome depends on the recorded view.
fn verdict_from_view(ctx: Context<'_>, situation: &Situation, name: &str) -> Option<Verdict> {
    let observation = ctx.observation;
    let requests = &observation.cluster.requests;
    let verdict = match name {
        "switchover" => switchover(ctx, situation, requests.switchover.as_ref()?),
        "promote" => promote(ctx, situation, requests.promote.as_ref()?),
        "accept-data-loss" => accept_data_loss(ctx, situation, requests.accept_data_loss.as_ref()?),
        "accept-recovery" => {
            accept_recovery(observation, situation, requests.accept_recovery.as_ref()?)
        }
        _ => site::verdict(observation, situation, name)?,
    };
    // The view is unknown after a failed write, which may be the one that carries out this request.
    // A refusal would then end the plugin's wait, and an expiry would stay in the status.
    Some(if situation.phase == Phase::ViewUnknown {
        waiting(situation)
    } else {
        verdict
    })
}

/// The verdict on the choice of what to start from.
fn start_from(observation: &Observation, situation: &Situation) -> Verdict {
    let (cluster, start) = (&observation.cluster, &situation.start);
    match start.verdict {
        _ if (cluster.requests.start_from.iter()).any(|choice| choice.uid != cluster.start.uid) => {
            expired("it was made for another resource with this name")
        }
        StartVerdict::Started => done("the cluster has started"),
        StartVerdict::Ask => refused(&start.why),
        _ => waiting(situation),
    }
}

/// The verdict on a request to revoke all certificates.
fn revocation(ctx: Context<'_>) -> Verdict {
    let requests = &ctx.observation.cluster.requests;
    if ctx.tracker.finished_revocation == requests.revoke_certificates {
        done("no Secret trusts the earlier CAs any more")
    } else if let Some(refusal) = ctx.tracker.refusals.get(Writer::Objects) {
        accepted(format!(
            "the CAs are being replaced, but: {}",
            refusal.message
        ))
    } else {
        accepted("the CAs are being replaced")
    }
}

/// The verdict for a request that names an epoch other than the recorded one.
fn epoch_mismatch(tracker: &Tracker, view: &View, request: &NodeRequest) -> Option<Verdict> {
    let recorded = view.epoch;
    let requested = request.epoch;
    if requested == recorded {
        return None;
    }
    Some(if requested > recorded {
        refused(format!(
            "epoch must be the recorded one, {recorded}, was {requested}"
        ))
    } else if view.primary.name == request.node || switched_over_in(tracker, requested) {
        done(format!(
            "{} is primary in epoch {recorded}",
            view.primary.name
        ))
    } else {
        past_epoch(requested, recorded)
    })
}

pub(super) fn past_epoch(requested: Epoch, recorded: Epoch) -> Verdict {
    expired(format!(
        "epoch {requested} is past: the recorded one is {recorded}"
    ))
}

/// Whether the last promotion was a switchover that began in `epoch`, or in the next epoch after
/// its target became the standby.
fn switched_over_in(tracker: &Tracker, epoch: Epoch) -> bool {
    tracker.failover.as_ref().is_some_and(|last| {
        last.reason == Fault::Switchover
            && last.recorded.is_some()
            && (last.from == epoch || last.from == epoch.next())
    })
}

fn switchover(ctx: Context<'_>, situation: &Situation, request: &NodeRequest) -> Verdict {
    let observation = ctx.observation;
    let Some(view) = observation.view() else {
        return refused("no view is recorded yet");
    };
    if switchover::active_request(observation, view) != Some(request)
        && let Some(verdict) = epoch_mismatch(ctx.tracker, view, request)
    {
        return verdict;
    }
    match situation.phase {
        Phase::SwitchingOver | Phase::PreparingSwitchover | Phase::FailingOver => {
            return accepted(&situation.why);
        }
        Phase::Adopting | Phase::Establishing | Phase::DroppingPendingStandby => {
            return waiting(situation);
        }
        _ => {}
    }
    let wanted = match switchover::check_request(observation, view, request) {
        Ok(wanted) => wanted,
        Err(why) => return refused(why),
    };
    let Some(primary) = observation.live(&view.primary) else {
        return refused(format!("the cluster is not healthy: {}", situation.why));
    };
    let is_healthy = situation.phase == Phase::Healthy;
    match switchover::readiness(ctx, view, primary, &wanted, is_healthy) {
        Readiness::Ready | Readiness::NeedsStandby(_) => accepted(wanted.why),
        Readiness::Blocked(_) if is_reconnecting(observation, view, primary) => {
            accepted("waiting: the standby is reconnecting to the primary")
        }
        Readiness::Blocked(why) if is_healthy => refused(why),
        Readiness::Blocked(why) => refused(format!("{why}: {}", situation.why)),
    }
}

/// Whether a standby that runs is not connected to the primary yet. That follows every change of the
/// view, such as the one that made the target of a switchover the standby, and ends within seconds.
fn is_reconnecting(observation: &Observation, view: &View, primary: &NodeReport) -> bool {
    view.synchronous.iter().any(|node| {
        let health = standby::evaluate(observation, primary, node);
        observation.live(node).is_some() && matches!(health, StandbyHealth::Suspected { .. })
    })
}

fn promote(ctx: Context<'_>, situation: &Situation, request: &NodeRequest) -> Verdict {
    let Some(view) = ctx.observation.view() else {
        return refused("no view is recorded yet");
    };
    if let Some(verdict) = epoch_mismatch(ctx.tracker, view, request) {
        return verdict;
    }
    let name = &request.node;
    let is_target = situation
        .next_primary
        .as_ref()
        .is_some_and(|node| node.name == *name);
    match situation.phase {
        Phase::FailingOver if is_target => accepted(&situation.why),
        Phase::SwitchingOver => accepted(&situation.why),
        Phase::Adopting | Phase::Confirming | Phase::Starting => waiting(situation),
        phase if phase.has_stable_primary() => refused(format!(
            "the primary is working ({}): use standby.dev/switchover={name}@{}",
            situation.why, view.epoch
        )),
        _ => match candidates::verdicts(ctx)
            .iter()
            .find(|candidate| candidate.name == *name)
        {
            Some(candidate) => refused(format!("{name}: {}", candidate.why)),
            None => refused(format!("there is no node {name}")),
        },
    }
}

fn accept_data_loss(
    ctx: Context<'_>,
    situation: &Situation,
    approval: &DataLossApproval,
) -> Verdict {
    let observation = ctx.observation;
    let next_epoch = saturating_i64(approval.epoch).saturating_add(1);
    if observation
        .losses
        .iter()
        .any(|loss| loss.epoch == next_epoch && loss.node == approval.node)
    {
        return done(format!(
            "{} was promoted in epoch {next_epoch}",
            approval.node
        ));
    }
    if situation.approved_loss.is_some() {
        return accepted(&situation.why);
    }
    let Some(view) = observation.view() else {
        return refused("no view is recorded");
    };
    if approval.epoch < view.epoch.0 {
        return past_epoch(Epoch(approval.epoch), view.epoch);
    }
    match data_loss::check_loss_approval(ctx, view, approval) {
        Err(why) => refused(why),
        Ok(_) => refused(format!("no approval is needed now: {}", situation.why)),
    }
}

fn accept_recovery(
    observation: &Observation,
    situation: &Situation,
    approval: &RecoveryApproval,
) -> Verdict {
    let Some(ViewRecovery { highest, recovery }) = &situation.view_recovery else {
        let epoch = saturating_i64(approval.epoch);
        let was_used = observation
            .losses
            .iter()
            .any(|loss| loss.epoch > epoch && loss.by == approval.by);
        return if was_used {
            done("the view was recovered")
        } else {
            expired(format!("no view has to be recovered: {}", situation.why))
        };
    };
    if recovery.approval.is_some() {
        return accepted(&situation.why);
    }
    match data_loss::check_recovery_approval(observation, approval, highest, recovery.loses_up_to) {
        Err(why) => refused(why),
        Ok(()) => refused(format!("no node could be promoted: {}", situation.why)),
    }
}

fn fence(observation: &Observation) -> Verdict {
    let fenced = &observation.cluster.requests.fenced;
    let unknown: Vec<&str> = fenced
        .iter()
        .map(String::as_str)
        .filter(|name| observation.any_node(name).is_none())
        .collect();
    if !unknown.is_empty() {
        return refused(format!("there is no node {}", unknown.join(", ")));
    }
    let Some(view) = observation.view() else {
        return accepted("no view is recorded yet");
    };
    let remaining_roles: Vec<String> = fenced
        .iter()
        .filter_map(|name| {
            if view.primary.name == *name {
                Some(format!("{name} is still primary"))
            } else {
                observation
                    .is_standby(name)
                    .then(|| format!("{name} is still synchronous"))
            }
        })
        .collect();
    if remaining_roles.is_empty() {
        done("no fenced node has a role")
    } else {
        accepted(remaining_roles.join("; "))
    }
}

fn restart(observation: &Observation) -> Verdict {
    let remaining: Vec<&str> = observation
        .cluster
        .requests
        .restart
        .iter()
        .filter(|(name, uid)| {
            let pod = observation.any_pod(name);
            pod.is_some_and(|pod| pod.uid == *uid)
        })
        .map(|(name, _)| name.as_str())
        .collect();
    if remaining.is_empty() {
        expired("none of these pods exists anymore")
    } else {
        accepted(format!("still to be replaced: {}", remaining.join(", ")))
    }
}
