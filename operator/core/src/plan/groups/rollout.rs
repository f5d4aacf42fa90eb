//! Rolling updates within a group that never takes over. Each group rolls independently of the
//! cluster and of the other groups, one pod at a time.

use standby_api::reasons::{EventReason, GroupReason};

use super::GroupPlan;
use crate::limits;
use crate::plan::planner::Planner;
use crate::rules::groups::Member;
use crate::rules::rollout::{self, Due};
use crate::spec::policy::MayMove;

impl GroupPlan {
    /// Checks that the group can spare `name`. The error names the member to wait for.
    pub(super) fn check_may_disrupt(&self, name: &str) -> Result<(), String> {
        match self.blocker(name) {
            Some(member) => Err(format!("{}: {}", member.name, member.why)),
            None => Ok(()),
        }
    }

    fn is_serving(&self, name: &str) -> bool {
        let mut members = self.members.iter();
        members.any(|member| member.name == name && member.serving)
    }

    /// Another member that must serve before `name` may stop serving.
    fn blocker(&self, name: &str) -> Option<&Member> {
        if !self.is_serving(name) {
            return None;
        }
        let mut members = self.members.iter().take(self.instances);
        let is_fit = |member: &Member| {
            let is_starting = member.state == GroupReason::MembersNotReady;
            member.serving && member.reachable && !is_starting
        };
        members.find(|member| member.name != name && !is_fit(member))
    }
}

impl Planner<'_> {
    /// Replaces the next pod. The first member goes last, because the others replicate from it.
    pub(super) fn plan_group_rollout(&mut self, group: &GroupPlan) {
        let observation = self.ctx.observation;
        let wanted = observation.cluster.wanted.iter().rev();
        // A pod on a host that is down could not terminate.
        let (kept, mut queue): (Vec<_>, Vec<_>) = wanted
            .filter(|name| {
                observation
                    .node(name)
                    .is_some_and(|facts| !facts.host.is_down())
            })
            .filter_map(|name| Some((name.as_str(), rollout::due(observation, name)?)))
            .partition(|(_, due)| due.role_only);
        if queue.is_empty()
            && let Some((name, due)) = kept.iter().find(|(_, due)| due.update_blocked)
        {
            return self.defer_update(format!("replace {name}"), due.why_kept());
        }
        if queue.is_empty() || self.plan.deletes_a_pod() {
            return;
        }
        let what = format!("replace {} pods of {}", queue.len(), group.name);
        if let MayMove::NotBefore(_) = observation.cluster.policy.may_move(observation.wall) {
            queue.retain(|(_, due)| due.is_dead() || !due.waits_for_window());
        }
        let may_go = |(name, due): &&(&str, Due<'_>)| {
            // A silent member that is still in the Service may be partitioned.
            let may_work = due.may_recover || group.is_serving(name);
            let is_silent = observation.live_by_name(name).is_none();
            let is_held = due.hold.is_some() && !due.is_dead();
            let may_be_partitioned = is_silent && may_work;
            !is_held && !may_be_partitioned && group.blocker(name).is_none()
        };
        if let Some((_, due)) = queue.iter().find(may_go) {
            let replace = due.replace(due.is_dead());
            let refusals = &self.ctx.tracker.refusals;
            let refusal = replace
                .checked_uid()
                .and_then(|uid| refusals.group_check(uid));
            return match self.refused_check(refusal) {
                Some(refused) if !refused.is_retry_due => {
                    self.defer_update(what, format!("waiting: {}", refused.why));
                }
                _ => self.plan.act(replace, due.why()),
            };
        }
        let why = match queue.first().map(|(name, _)| group.blocker(name)) {
            None => "waiting for the next maintenance window".to_owned(),
            Some(None) => match queue.iter().find_map(|(_, due)| due.hold.as_ref()) {
                Some(hold) => format!("waiting: {}", hold.why()),
                None => "waiting for the next pod to report".to_owned(),
            },
            Some(Some(member)) => {
                self.warn_if_group_rollout_stopped(group, member);
                format!("waiting for {}: {}", member.name, member.why)
            }
        };
        self.defer_update(what, why);
    }

    fn warn_if_group_rollout_stopped(&mut self, group: &GroupPlan, blocker: &Member) {
        let observation = self.ctx.observation;
        if blocker.state == GroupReason::MembersNotReady
            && !observation.is_outdated(&blocker.name)
            && let Some(pod) = observation.pod(&blocker.name)
            && observation
                .node(&blocker.name)
                .is_some_and(|facts| facts.report.is_none())
            && self.wait_since(pod.since, limits::POD_STUCK_MS)
        {
            let message = format!(
                "the rolling update of {} has stopped: {}: {}",
                group.name, blocker.name, blocker.why
            );
            self.plan.emit(EventReason::RolloutStopped, message);
        }
    }
}
