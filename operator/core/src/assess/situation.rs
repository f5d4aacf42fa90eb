//! The result of an assessment.

use std::collections::BTreeSet;

use standby_api::reasons::Phase;
use standby_core::{Micros, NodeId, View};

use crate::health::primary::Failure;
use crate::model::{NodeFacts, Observation, Recovery, Start};
use crate::rules::data_loss::ApprovedLoss;
use crate::rules::site::Promotion;
use crate::spec::sites::Closure;
use crate::tracker::{SlowMove, Tracker};

/// A cluster's phase, and the findings that the planner needs to act on it.
#[allow(clippy::struct_excessive_bools, reason = "independent findings")]
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Situation {
    pub phase: Phase,
    /// Why the cluster is in this phase.
    pub why: String,
    /// What the cluster starts from.
    pub start: Start,
    /// A sign of trouble that does not warrant an action.
    pub suspicion: Option<String>,
    /// How long a delayed failover waits at most.
    pub wait_limit: Option<Micros>,

    /// The primary's failure.
    pub failure: Option<Failure>,
    /// The primary has not adopted the recorded view.
    pub primary_adopting: bool,
    /// The primary has stepped down.
    pub primary_stepped_down: bool,
    /// A switchover is wanted, whether or not it can start.
    pub switchover_wanted: bool,
    /// The primary of the next view: the node to promote, or the primary of a first or recovered
    /// view.
    pub next_primary: Option<NodeId>,
    /// The data loss that the administrator approved for promoting `next_primary`.
    pub approved_loss: Option<ApprovedLoss>,
    /// Set while the view object is missing or older than the nodes' view (V10).
    pub view_recovery: Option<ViewRecovery>,
    /// Set while the site changes its role.
    pub site: Option<SiteStep>,

    /// Writes are blocked, because the view has no standby or one that does not acknowledge.
    pub standby_missing: bool,
    /// The standbys that have failed or are leaving.
    pub standbys_to_replace: Vec<NodeId>,
    /// The only node that may become the standby: a switchover's target, or a better-placed node.
    pub next_standby: Option<NodeId>,
    /// Set if the change of standby or the switchover is due to a slow node.
    pub slow_move: Option<SlowMove>,

    /// Writes have stopped for hibernation, so all pods can be deleted.
    pub may_delete_all_pods: bool,
    /// Before the first view: the nodes whose volumes are new and therefore hold nothing (V10).
    pub unused_volumes: BTreeSet<String>,
    /// Why no volume may be discarded. `None` allows discarding those that the view does not need.
    pub keep_all_volumes: Option<String>,
    /// The primary, if it has reported damage.
    pub damaged_primary: Option<String>,
    /// The recorded view may have been restored from a backup, so it does not show which nodes hold
    /// acknowledged writes (V10).
    pub view_may_be_stale: bool,
}

/// The next step in a change of a site's role.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum SiteStep {
    /// The primary must stop accepting writes.
    StepDown,
    /// Record the closing view.
    Close(Box<Closure>),
    /// Record the first view of the new home.
    Promote(Box<Promotion>),
    /// Wait for the chosen primary to restart as a candidate.
    AwaitRestart,
    /// Record a view for the restarted primary's run.
    Lead,
}

/// The inputs for recovering a lost or stale view.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ViewRecovery {
    /// The highest known view, which the recovered view continues.
    pub highest: View,
    pub recovery: Recovery,
}

impl Situation {
    /// A situation without findings.
    pub(super) fn new(phase: Phase, why: impl Into<String>) -> Self {
        Self {
            phase,
            why: why.into(),
            start: Start::default(),
            suspicion: None,
            wait_limit: None,
            failure: None,
            primary_adopting: false,
            primary_stepped_down: false,
            switchover_wanted: false,
            next_primary: None,
            approved_loss: None,
            view_recovery: None,
            site: None,
            standby_missing: false,
            standbys_to_replace: Vec::new(),
            next_standby: None,
            slow_move: None,
            may_delete_all_pods: false,
            unused_volumes: BTreeSet::new(),
            damaged_primary: None,
            // These two default to the safe values until the phase is final.
            keep_all_volumes: Some("the cluster has not been assessed".into()),
            view_may_be_stale: true,
        }
    }

    /// Whether the volume of the node `name` may hold the only copy of an acknowledged write.
    pub(crate) fn volume_may_be_needed(&self, observation: &Observation, name: &str) -> bool {
        self.view_may_be_stale || observation.view_needs(name)
    }

    /// Why a volume must be kept although the view does not need it. While the primary is damaged,
    /// any volume may have the last intact copy of a record. While no primary is known to work, any
    /// volume may be needed for a forced promotion. A volume that is lost or was never provisioned
    /// is not kept, because writes may be waiting for its replacement. One that is bound to a deleted
    /// host is kept only while no primary works, because the host may return.
    pub(crate) fn reason_to_keep_spare(&self, facts: &NodeFacts) -> Option<String> {
        let pvc = facts.pvc.as_ref()?;
        let is_stranded = pvc.bound_to_host.is_some() && facts.host_gone();
        if pvc.lost || pvc.is_pending() {
            return None;
        }
        let cause = match (&self.damaged_primary, self.phase) {
            (Some(primary), _) if !is_stranded => format!("the primary {primary} is damaged"),
            (_, Phase::FailoverBlocked | Phase::Suspected) => {
                "no primary is known to work".to_owned()
            }
            _ => return None,
        };
        Some(format!("it may be the last intact copy: {cause}"))
    }

    /// Why the primary's failure in `view` is none, if it only stopped for hibernation.
    pub(crate) fn planned_stop(&self, tracker: &Tracker, view: &View) -> Option<&'static str> {
        (tracker.hibernated_epoch == Some(view.epoch) && self.approved_loss.is_none())
            .then_some("the cluster resumes from hibernation")
    }

    /// A failover that is delayed for at most `limit`.
    pub(super) fn delayed(phase: Phase, why: String, limit: Micros) -> Self {
        Self {
            wait_limit: Some(limit),
            ..Self::new(phase, why)
        }
    }
}
