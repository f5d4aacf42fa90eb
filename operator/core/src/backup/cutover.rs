//! The request `standby.dev/cutover`. It becomes the mirror's goal, and the mirror's answer becomes
//! its outcome. Without a valid request the goal is to follow, which leaves the source writable.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use standby_api::OrderOutcome::{Accepted, Done, Refused, Void};
use standby_api::OrderStatus;
use standby_api::migration::{ANNOTATION_CUTOVER, CutoverRequest, CutoverStep, MirrorPhase};
use standby_api::orders::short;

use super::Pass;
use super::requests::Verdict;
use crate::model::{MirrorConfig, MirrorGoal};
use crate::status::fields::truncate_text;
use crate::status::stored_row;

impl Pass<'_> {
    pub(super) fn supervise_cutover(&mut self) {
        let inputs = self.inputs;
        let request = inputs.observation.cluster.requests.cutover.as_ref();
        let request = request.filter(|request| self.report_cutover(request));
        let goal = request.map_or(MirrorGoal::Follow, goal_of);
        let token = request.map(|request| request.token.clone());
        self.plan.mirror = self.status.mirror.is_some().then(|| MirrorConfig {
            targets: inputs.sources(),
            goal,
            token: token.unwrap_or_default(),
            leave_source_running: request
                .is_some_and(|request| request.step == CutoverStep::FinishRunning),
        });
    }

    /// Records the outcome, and returns whether the request is still in effect.
    fn report_cutover(&mut self, request: &CutoverRequest) -> bool {
        let order = short(ANNOTATION_CUTOVER);
        let value = request.to_string();
        let previous = stored_row(self.inputs.previous, order, &value);
        // A completed freeze must be held, and can still be lost.
        let is_in_effect =
            |outcome| outcome == Accepted || (outcome == Done && request.step.freezes());
        let is_open = previous.is_none_or(|row| is_in_effect(row.outcome));
        let verdict = is_open.then(|| self.cutover_verdict(request, previous));
        let (outcome, reason) = match (verdict.flatten(), previous) {
            (Some(verdict), _) => verdict,
            (None, Some(row)) if row.outcome != Accepted => (row.outcome, row.reason.clone()),
            (None, _) => (Accepted, self.cutover_progress(request)),
        };
        let unchanged = previous.filter(|row| row.outcome == outcome);
        self.put_row(OrderStatus {
            order: order.to_owned(),
            value,
            outcome,
            reason: truncate_text(&reason),
            time: unchanged.map_or(Time(self.inputs.moment.wall), |row| row.time.clone()),
        });
        is_in_effect(outcome)
    }

    /// `None` if there is no news.
    fn cutover_verdict(
        &self,
        request: &CutoverRequest,
        previous: Option<&OrderStatus>,
    ) -> Option<Verdict> {
        let inputs = self.inputs;
        let refused = |why: &str| Some((Refused, why.to_owned()));
        if request.uid != inputs.cluster.uid {
            return Some((Void, "it names the UID of another cluster".to_owned()));
        }
        let Some(phase) = self.status.mirror.as_ref().map(|mirror| mirror.phase) else {
            return refused("the cluster follows no etcd, or its first copy is not complete");
        };
        let answer = inputs
            .mirror_report()
            .and_then(|report| report.answer.as_ref());
        let answer = answer
            .filter(|answer| answer.token == request.token && answer.goal == goal_of(request));
        let advances = request.step.freezes() || request.step == CutoverStep::Force;
        if phase == MirrorPhase::Finished {
            if !advances {
                return refused("the cutover has finished, and is final");
            }
            let answer = answer.filter(|answer| answer.failure.is_none());
            let message = answer.map_or("the cluster accepts writes", |answer| &answer.message);
            let is_new = previous.is_none_or(|row| row.outcome != Done);
            return is_new.then(|| (Done, message.to_owned()));
        }
        // A request that was left pending would take effect unexpectedly when the cluster resumes.
        let is_idle = inputs.plan.withheld.is_some() || inputs.cluster.hibernated;
        if is_idle && advances && previous.is_none() && !phase.is_cutting_over() {
            return refused("the cluster is paused or hibernated");
        }
        answer.map(|answer| match &answer.failure {
            Some(reason) => (Refused, format!("{reason}: {}", answer.message)),
            None => (Done, answer.message.clone()),
        })
    }

    fn cutover_progress(&self, request: &CutoverRequest) -> String {
        if let Some(trouble) = self.inputs.mirror_trouble() {
            return format!("waiting: {}: {}", trouble.reason, trouble.message);
        }
        let phase = self.status.mirror.as_ref().map(|mirror| mirror.phase);
        let activity = match (request.step, phase.unwrap_or_default()) {
            (CutoverStep::Force, _) => "opening the cluster",
            (CutoverStep::Abort | CutoverStep::Cancel, _) | (_, MirrorPhase::Thawing) => {
                "making the source writable"
            }
            (_, MirrorPhase::Freezing | MirrorPhase::Frozen) => "the source refuses writes",
            _ => "comparing the copy with the source",
        };
        activity.to_owned()
    }
}

fn goal_of(request: &CutoverRequest) -> MirrorGoal {
    match request.step {
        CutoverStep::Check => MirrorGoal::Check,
        CutoverStep::Freeze => MirrorGoal::Freeze,
        CutoverStep::Finish | CutoverStep::FinishRunning => MirrorGoal::Finish,
        CutoverStep::Force => MirrorGoal::Force,
        CutoverStep::Cancel => MirrorGoal::Cancel,
        CutoverStep::Abort => MirrorGoal::Follow,
    }
}
