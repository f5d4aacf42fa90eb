//! Assesses a replica cluster, and a home site that gives up or takes on that role.

use standby_api::reasons::Phase;
use standby_core::{Epoch, Position, View};

use super::situation::{SiteStep, Situation};
use crate::limits;
use crate::model::{NodeRole, Superseded};
use crate::rules::{Context, site};
use crate::spec::sites::Closure;

fn situation(phase: Phase, why: String, step: SiteStep) -> Situation {
    Situation {
        site: Some(step),
        ..Situation::new(phase, why)
    }
}

/// Assesses a replica cluster.
pub(super) fn assess_replica(ctx: Context<'_>) -> Situation {
    let observation = ctx.observation;
    if let Some((next, promotion)) = site::promotion(observation) {
        let why = match &promotion.loss {
            Some(loss) => format!(
                "{} accepted the loss of entries after {}",
                loss.by, loss.from
            ),
            None => format!("{} has every write of the demoted site", next.primary.name),
        };
        let step = SiteStep::Promote(Box::new((next, promotion)));
        return situation(Phase::PromotingSite, why, step);
    }
    let closure = observation.cluster.sites.closure();
    match closure.filter(|_| !site::follows_successor(observation)) {
        Some(Closure {
            site,
            superseded_by: Some(epoch),
            ..
        }) => {
            let why = format!(
                "site {site} was promoted by force in epoch {epoch}; this site accepts no writes, \
                 and keeps its volumes"
            );
            Situation::new(Phase::Superseded, why)
        }
        Some(Closure { site, .. }) => {
            let why = format!("this site was demoted in favor of {site}, and accepts no writes");
            Situation::new(Phase::Replica, why)
        }
        None => Situation::new(Phase::Replica, "this site is a read-only copy of another"),
    }
}

/// Assesses a home site in the middle of a change of role. `None` if there is none.
pub(super) fn assess_home(ctx: Context<'_>, view: &View) -> Option<Situation> {
    let mut rivals = site::rivals(ctx.observation, view);
    if let Some((rival, _)) = rivals.find(|(_, may_take_over)| *may_take_over) {
        return Some(assess_superseded(ctx, view, rival));
    }
    assess_promoted(ctx, view).or_else(|| assess_demotion(ctx, view))
}

fn close(view: &View, site: &str, superseded_by: Option<Epoch>, last: Position) -> SiteStep {
    SiteStep::Close(Box::new(Closure {
        view: view.promote(view.primary.clone()).led_by(&view.run),
        site: site.to_owned(),
        superseded_by,
        last,
    }))
}

/// Another site was promoted by force. Every further write here would be lost too, so nothing is
/// waited for but the primary's step-down.
fn assess_superseded(ctx: Context<'_>, view: &View, rival: &Superseded) -> Situation {
    let observation = ctx.observation;
    let Superseded { site, epoch } = rival;
    let why = format!("site {site} was promoted by force in epoch {epoch}; this site stops writes");
    let role = observation.live(&view.primary).map(|report| report.role);
    // A primary that does not obey is stopped by the deletion of its pod.
    let is_overdue = ctx.has_lasted(ctx.tracker.timers.stepped_down, limits::DRAIN_MAX_MS);
    let step = if role == Some(NodeRole::Primary) && !is_overdue {
        SiteStep::StepDown
    } else {
        // Entries of a complete node that were not acknowledged do no harm in an abandoned history.
        let complete = view
            .complete
            .iter()
            .filter_map(|node| observation.live(node));
        let last = complete.map(|report| report.last).max();
        close(view, site, Some(*epoch), last.unwrap_or(Position::START))
    };
    Situation {
        primary_stepped_down: true,
        ..situation(Phase::Superseded, why, step)
    }
}

/// The site was just promoted, and its pods are restarting as candidates. If the chosen primary
/// does not return, an ordinary failover picks another complete node.
fn assess_promoted(ctx: Context<'_>, view: &View) -> Option<Situation> {
    if view.run != site::RUN_OF_PROMOTION {
        return None;
    }
    let name = &view.primary.name;
    let (why, step) = match ctx.observation.live(&view.primary) {
        Some(report) if report.refuses_own_volume() => return None,
        Some(_) => (
            format!("{name} has restarted as a candidate"),
            SiteStep::Lead,
        ),
        None if ctx.has_lasted(ctx.tracker.timers.in_epoch, limits::STARTING_MAX_MS) => {
            return None;
        }
        None => (
            format!("{name} is restarting as a candidate"),
            SiteStep::AwaitRestart,
        ),
    };
    Some(situation(Phase::PromotingSite, why, step))
}

/// The administrator asked for a demotion. If the primary cannot drain, the ordinary assessment
/// resumes writes in a new epoch, which voids the request.
fn assess_demotion(ctx: Context<'_>, view: &View) -> Option<Situation> {
    let observation = ctx.observation;
    let (successor, epoch) = observation.cluster.requests.site.demote.as_ref()?;
    let primary = observation.live(&view.primary)?;
    if *epoch != view.epoch || primary.epoch() != view.epoch || !view.can_acknowledge() {
        return None;
    }
    site::check_successor(observation, successor).ok()?;
    let name = &view.primary.name;
    let is_drained = primary.drained && primary.commit == primary.last.index;
    let (progress, step) = match primary.role {
        NodeRole::Primary if primary.serving => ("steps down".to_owned(), SiteStep::StepDown),
        NodeRole::SteppedDown if is_drained => (
            format!(
                "has stepped down, and its log ends at entry {}",
                primary.last.index
            ),
            close(view, successor, None, primary.last),
        ),
        NodeRole::SteppedDown
            if !ctx.has_lasted(ctx.tracker.timers.stepped_down, limits::DRAIN_MAX_MS) =>
        {
            (
                "has stepped down and is draining".to_owned(),
                SiteStep::StepDown,
            )
        }
        _ => return None,
    };
    let why = format!("this site is being demoted in favor of {successor}: {name} {progress}");
    Some(Situation {
        primary_stepped_down: primary.role == NodeRole::SteppedDown,
        ..situation(Phase::Demoting, why, step)
    })
}
