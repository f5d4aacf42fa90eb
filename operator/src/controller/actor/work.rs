//! A piece of work beside the actor, done step by step. What is done, and when, is decided elsewhere.

use std::sync::Arc;

use k8s_openapi::api::discovery::v1::EndpointSlice;
use standby_api::StandbyClusterStatus;
use standby_operator_core::plan::{Action, Notice, PlannedAction};
use standby_operator_core::validate::ValidatedCluster;
use tracing::warn;

use super::events::for_people;
use crate::context::{Context, Key};
use crate::controller::apply::endpoints::{self, Slices};
use crate::controller::apply::{StepError, actions, pki, status};
use crate::controller::observe::Volumes;
use crate::nodes::tls::OperatorTls;

/// What came of a piece of work.
#[derive(Default)]
pub(super) struct WorkDone {
    pub(super) tls: Option<Arc<OperatorTls>>,
    /// The certificates of a paused cluster were looked at.
    pub(super) renewed: bool,
    /// For what the objects were applied, and whether one was refused.
    pub(super) objects: Option<(Arc<ValidatedCluster>, bool)>,
    /// The CA may be another one now: all certificates must be looked at.
    pub(super) outdated: bool,
    pub(super) slices: Option<Vec<EndpointSlice>>,
    pub(super) status: Option<StandbyClusterStatus>,
    pub(super) budget: Option<Budget>,
    /// A slice or the budget was not written, or only perhaps: what stands is not known.
    pub(super) unsure: bool,
    pub(super) volumes: Volumes,
    pub(super) actions: Vec<PlannedAction>,
    /// A step that is tried again after a pause.
    pub(super) failed: Option<&'static str>,
    /// What people must see to.
    pub(super) notices: Vec<Notice>,
}

impl WorkDone {
    /// What a step brought. One that failed is tried again after a pause.
    fn took<T>(
        &mut self,
        context: &Context,
        step: &'static str,
        result: Result<T, impl Into<StepError>>,
    ) -> Option<T> {
        match result {
            Ok(brought) => Some(brought),
            Err(error) => {
                self.saw(context, step, &error.into());
                self.failed = Some(step);
                None
            }
        }
    }

    /// Counts a failure, and says so.
    fn saw(&mut self, context: &Context, step: &'static str, error: &StepError) {
        context
            .metrics
            .reconcile_errors
            .with_label_values(&[step])
            .inc();
        warn!(step, %error, "a step failed; trying again");
        self.notices.extend(for_people(error));
    }
}

/// How many pods a drain must leave; none: it has no say.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Budget(pub(super) Option<usize>);

/// A piece of work.
pub(super) struct Work {
    pub(super) cluster: Arc<ValidatedCluster>,
    /// The identity that nodes are shown now.
    pub(super) tls: Option<Arc<OperatorTls>>,
    pub(super) actions: Vec<PlannedAction>,
    /// The pods whose certificates are renewed while the cluster is paused.
    pub(super) renews: Option<Vec<String>>,
    pub(super) objects: Option<Vec<String>>,
    pub(super) slices: Option<Slices>,
    pub(super) budget: Option<Budget>,
    pub(super) volumes: Vec<String>,
    pub(super) classes: Vec<String>,
    pub(super) status: Option<StandbyClusterStatus>,
}

/// Does a piece of work. The status is always written.
pub(super) async fn run(context: &Context, key: &Key, work: Work) -> WorkDone {
    let mut done = WorkDone::default();
    steps(context, key, &work, &mut done).await;
    if let Some(status) = work.status {
        let written = status::write(context, key, &status).await;
        if done.took(context, "status", written).is_some() {
            context.metrics.saw_status(key, &status);
            done.status = Some(status);
        }
    }
    done
}

/// Step by step. One that is refused keeps no later one up: a quota, a webhook or a name that is taken may
/// stay for long.
async fn steps(context: &Context, key: &Key, work: &Work, done: &mut WorkDone) {
    if let Some(pods) = &work.renews {
        let made = pki::renew(context, &work.cluster, pods).await;
        if let Some(made) = done.took(context, "certificates", made) {
            done.took(context, "certificates", made.failed.map_or(Ok(()), Err));
            done.tls = made.tls;
            done.renewed = true;
        }
    }
    if let Some(pods) = &work.objects {
        let made = actions::objects(context, &work.cluster, pods).await;
        let Some(made) = done.took(context, "objects", made) else {
            return;
        };
        // They have a pause of their own: pods must not wait for what stays refused.
        if let Some(error) = &made.failed {
            done.saw(context, "objects", error);
        }
        done.objects = Some((work.cluster.clone(), made.failed.is_some()));
        done.tls = made.tls;
    }
    if let Some(budget) = work.budget {
        let written = actions::budget(context, &work.cluster, budget.0).await;
        let unanswered = written.as_ref().is_err_and(|error| !error.is_answer());
        done.budget = done.took(context, "budget", written).map(|()| budget);
        done.unsure |= done.budget.is_none();
        // Before anything is taken from the cluster: a drain must not take a second.
        if unanswered {
            return;
        }
    }
    let acted = actions::actions(context, &work.cluster, &work.actions).await;
    if done.took(context, "actions", acted).is_some() {
        done.actions.clone_from(&work.actions);
    }
    look_at_identity(context, key, work, done).await;
    if let Some(slices) = &work.slices {
        let written = endpoints::read(context, &slices.changed).await;
        let written = done.took(context, "slices", written);
        done.slices = written.map(|()| slices.all.clone());
        done.unsure |= done.slices.is_none();
    }
    for volume in &work.volumes {
        let demand = actions::volume_demand(context, volume).await;
        if let Some(demand) = done.took(context, "volumes", demand) {
            done.volumes.demands(volume.clone(), demand);
        }
    }
    for class in &work.classes {
        let grows = actions::expandable(context, class).await;
        if let Some(grows) = done.took(context, "classes", grows) {
            done.volumes.expandable.insert(class.clone(), grows);
        }
    }
}

/// With a pod its cluster's CA may have been made anew, if somebody deleted it. Then nodes with new certificates
/// let in only who shows one of that CA, and the others need new ones too.
async fn look_at_identity(context: &Context, key: &Key, work: &Work, done: &mut WorkDone) {
    let makes_pod = |planned: &PlannedAction| matches!(planned.action, Action::CreatePod { .. });
    if done.objects.is_some() || !work.actions.iter().any(makes_pod) {
        return;
    }
    // One that cannot be read counts as another one.
    let found = pki::identity(context, key, &work.cluster.uid).await;
    done.tls = found.ok().flatten().map(Arc::new);
    done.outdated = done.tls.is_none() || done.tls != work.tls;
}

#[cfg(test)]
mod tests;
