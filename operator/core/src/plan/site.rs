//! Plans the changes of a site's role, and what a replica cluster needs beyond the plan for a
//! replica group.

use standby_api::reasons::{EventReason, Phase};
use standby_core::View;

use super::planner::Planner;
use crate::assess::SiteStep;
use crate::limits;
use crate::model::{Action, Precondition, SitePromotion};
use crate::rules::groups::is_diverged;
use crate::rules::site;
use crate::spec::sites::Closure;

impl Planner<'_> {
    /// Takes the place of the ordinary view planning during a change of role.
    pub(super) fn plan_site_step(&mut self, step: &SiteStep) {
        let situation = self.situation;
        let timers = &self.ctx.tracker.timers;
        match (step, self.ctx.observation.view()) {
            (SiteStep::Promote(promotion), _) => {
                let (first_view, justification) = &**promotion;
                self.promote_site(first_view, justification);
            }
            (SiteStep::AwaitRestart, _) => {
                self.wait_for_timer(timers.in_epoch, limits::STARTING_MAX_MS);
            }
            (SiteStep::Lead, Some(view)) => {
                let run = self.run_of(&view.primary);
                let next = view.promote(view.primary.clone()).led_by(run);
                self.record(next, Precondition::View(view.clone()), &situation.why);
            }
            (SiteStep::StepDown, Some(view)) => {
                self.wait_for_timer(timers.stepped_down, limits::DRAIN_MAX_MS);
                // A command needs a push, and the drain does not always change the report.
                self.push_recorded_view(view);
                self.step_down(view);
                self.plan.poll(limits::REPLAN_MIN_MS);
            }
            (SiteStep::Close(closure), Some(view)) => self.close_view(view, closure),
            (_, None) => {}
        }
    }

    fn close_view(&mut self, view: &View, closure: &Closure) {
        let why = &self.situation.why;
        let reason = match closure.superseded_by {
            Some(_) => EventReason::SiteSuperseded,
            None => EventReason::SiteDemoted,
        };
        self.plan.emit(reason, why);
        let precondition = Precondition::Closing {
            view: view.clone(),
            closure: Box::new(closure.clone()),
        };
        self.record(closure.view.clone(), precondition, why);
    }

    fn promote_site(&mut self, next: &View, promotion: &SitePromotion) {
        let why = &self.situation.why;
        let message = format!("this site becomes the home in epoch {}: {why}", next.epoch);
        if promotion.loss.is_some() {
            self.plan.emit(EventReason::DataLossAccepted, &message);
        }
        self.plan.emit(EventReason::SitePromoted, message);
        let precondition = Precondition::Site(Box::new(promotion.clone()));
        self.record(next.clone(), precondition, why);
    }

    /// Stops the candidates of a former home, whose volumes pass to pods that are never promoted.
    pub(super) fn retire_candidates(&mut self) {
        for (name, facts) in &self.ctx.observation.nodes {
            self.stop_member(name, facts, "this site is no longer the home");
        }
    }

    /// Runs after the groups are planned, since a replica cluster's own nodes are one of them.
    pub(super) fn plan_sites(&mut self) {
        let observation = self.ctx.observation;
        let sites = &observation.cluster.sites;
        if self.situation.phase == Phase::Deleting || !sites.is_used() {
            return;
        }
        // Lag and certificates change without a significant report.
        self.plan.poll(limits::GROUP_REPLAN_MS);
        for warning in site::expiring_certificates(observation) {
            self.plan
                .emit(EventReason::SiteCertificateExpiring, warning);
        }
        if sites.is_replica() {
            self.plan.min_available = self.plan.own_group().and_then(|group| group.min_available);
            self.discard_diverged_volumes();
        }
    }

    /// Deletes the volumes that the administrator named, all at once, so that no empty node resyncs
    /// from a diverged one. The request does nothing until a volume has diverged.
    fn discard_diverged_volumes(&mut self) {
        let observation = self.ctx.observation;
        if !observation.replicas.values().any(is_diverged) {
            return;
        }
        for (name, facts) in site::volumes_to_discard(observation) {
            let why = "the administrator accepted the loss of its diverged volume";
            if let Some(pvc) = facts.pvc.as_ref().filter(|pvc| !pvc.deleting) {
                self.plan.act(Action::delete_pvc(name, pvc), why);
            }
            if let Some(pod) = facts.active_pod() {
                self.plan.act(Action::delete_pod(name, pod), why);
            }
        }
    }
}
