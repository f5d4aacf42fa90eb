//! Executes one batch of background work, step by step.

use std::collections::BTreeSet;
use std::sync::Arc;

use standby_api::StandbyClusterStatus;
use standby_operator_core::model::{Action, Event, PlannedAction};
use standby_operator_core::observe::{Orphan, Volumes};
use standby_operator_core::reconciler::background::{Digest, Slices};
use standby_operator_core::resources::expiry::{Expiry, Supplied};
use standby_operator_core::spec::validate::ValidatedCluster;
use standby_operator_core::tracker::{Impact, Writer};
use tokio_util::sync::CancellationToken;

use super::events::intervention_event;
use super::refusals::Outcomes;
use super::telemetry;
use crate::context::Context;
use crate::controller::apply::pki::{ApplyOutcome, Revocation};
use crate::controller::apply::users::{UsersDone, UsersWork};
use crate::controller::apply::{
    StepError, actions, adopt, endpoints, pki, policies, status, storage, user_objects,
};
use crate::k8s::call::BACKGROUND;
use crate::key::Key;
use crate::nodes::tls::OperatorTls;

/// The outcome of a batch of work.
#[derive(Default)]
pub(super) struct WorkDone {
    pub(super) tls: Option<Arc<OperatorTls>>,
    /// The spec for which the objects were applied, and whether any was rejected.
    pub(super) objects: Option<(Arc<ValidatedCluster>, bool)>,
    /// The same for what goes on while the cluster is paused.
    pub(super) renewed: Option<(Arc<ValidatedCluster>, bool)>,
    /// What either has done for the users, and with which input.
    pub(super) users: Option<(Option<UsersDone>, UsersWork)>,
    /// The policies that leave the data open, if they were checked.
    pub(super) open_policies: Option<BTreeSet<String>>,
    /// How far a revocation of certificates has come, if the objects were applied.
    pub(super) revocation: Revocation,
    /// The CA may have changed, so all certificates must be checked.
    pub(super) certificates_outdated: bool,
    /// When the user's certificates expire, if they were read.
    pub(super) expiries: Option<Vec<(Supplied, Expiry)>>,
    pub(super) slices: Option<Vec<Digest>>,
    pub(super) status: Option<(StandbyClusterStatus, status::Receipt)>,
    pub(super) budget: Option<Budget>,
    /// Writing a slice or the `PodDisruptionBudget` failed, so its current state is unknown.
    pub(super) state_unknown: bool,
    pub(super) volumes: Volumes,
    pub(super) actions: Vec<PlannedAction>,
    /// The step that failed. The work is retried with backoff.
    pub(super) failed: Option<&'static str>,
    /// Events for errors that need manual intervention.
    pub(super) events: Vec<Event>,
    pub(super) outcomes: Outcomes,
    /// The objects whose adoption was attempted.
    pub(super) orphans: Vec<Orphan>,
    /// See [`Work::started`].
    pub(super) started: Option<Vec<String>>,
}

impl WorkDone {
    /// Returns a step's value, or records its failure so that the work is retried.
    fn check<T>(
        &mut self,
        context: &Context,
        step: &'static str,
        result: Result<T, impl Into<StepError>>,
    ) -> Option<T> {
        match result {
            Ok(value) => Some(value),
            Err(error) => {
                self.report(context, step, &error.into());
                self.failed = Some(step);
                None
            }
        }
    }

    /// Like [`Self::check`], and records the outcome for the status.
    fn check_write<T>(
        &mut self,
        context: &Context,
        step: &'static str,
        writer: Writer,
        impact: Impact,
        result: Result<T, impl Into<StepError>>,
    ) -> Option<T> {
        let result: Result<T, StepError> = result.map_err(Into::into);
        self.outcomes.record(writer, impact, result.as_ref().err());
        self.check(context, step, result)
    }

    /// Records the outcome of the check that precedes the deletion of a working pod or PVC, and
    /// returns any other error in `result`. A refused check does not fail the batch: the planner
    /// repeats it at its own pace, and the batch's backoff would delay the replacement of failed pods.
    fn record_checks(
        &mut self,
        context: &Context,
        actions: &[PlannedAction],
        result: Result<(), StepError>,
    ) -> Result<(), StepError> {
        let Err(error) = result else {
            if let Some(check) = actions.iter().find_map(|planned| check_of(&planned.action)) {
                self.outcomes.record(check, Impact::Indirect, None);
            }
            return Ok(());
        };
        let check = match error {
            StepError::PodRefused { .. } | StepError::PodCannotStart { .. } => Writer::PodCheck,
            StepError::NoVolume { .. } => Writer::VolumeCheck,
            _ => return Err(error),
        };
        self.outcomes.record(check, Impact::Indirect, Some(&error));
        self.report(context, "actions", &error);
        Ok(())
    }

    /// Takes what applying the objects has found, and returns the spec with whether any was rejected. These
    /// objects have their own backoff, so that a persistent rejection does not delay pods.
    fn record_objects(
        &mut self,
        context: &Context,
        work: &Work,
        outcome: ApplyOutcome,
    ) -> (Arc<ValidatedCluster>, bool) {
        let failed = outcome.failed.as_ref();
        self.outcomes.record_objects(outcome.impact, failed);
        if let Some(error) = failed {
            self.report(context, "objects", error);
        }
        self.users = Some((outcome.users, work.users.clone()));
        self.open_policies = outcome.open_policies;
        self.revocation = outcome.revocation;
        self.tls = outcome.tls;
        (work.cluster.clone(), failed.is_some())
    }

    /// Counts and logs an error, and queues an Event if it needs manual intervention.
    fn report(&mut self, context: &Context, step: &'static str, error: &StepError) {
        telemetry::step_failed(&context.metrics, step, error);
        self.events.extend(intervention_event(error));
    }
}

/// The check that `action` begins with, if it deletes a working pod or PVC.
fn check_of(action: &Action) -> Option<Writer> {
    match action {
        Action::DeletePod {
            replacement: Some(replacement),
            ..
        } if replacement.dry_run => Some(Writer::PodCheck),
        Action::DeletePvc {
            replacement_bytes: Some(_),
            ..
        } => Some(Writer::VolumeCheck),
        _ => None,
    }
}

/// `minAvailable` of the `PodDisruptionBudget`, or `None` if the cluster should have none.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Budget(pub(super) Option<usize>);

/// A batch of background work.
pub(super) struct Work {
    pub(super) cluster: Arc<ValidatedCluster>,
    /// The TLS identity that the node streams currently use.
    pub(super) tls: Option<Arc<OperatorTls>>,
    pub(super) actions: Vec<PlannedAction>,
    /// While the cluster is paused: the pods whose certificates to renew, and how policies may change.
    pub(super) renewals: Option<(Vec<String>, policies::Mode)>,
    /// The pods that need certificates, if the objects derived from the spec are due.
    pub(super) objects: Option<Vec<String>>,
    pub(super) users: UsersWork,
    /// The user's certificates, if it is time to read them.
    pub(super) supplied: Option<Vec<Supplied>>,
    pub(super) slices: Option<Slices>,
    pub(super) budget: Option<Budget>,
    /// Objects to adopt.
    pub(super) orphans: Vec<Orphan>,
    /// The UIDs of the started pods, if one is new. Their volumes now have their final affinity.
    pub(super) started: Option<Vec<String>>,
    /// Volumes whose node affinity to look up.
    pub(super) volumes: Vec<String>,
    /// Storage classes to look up.
    pub(super) classes: Vec<String>,
    pub(super) status: Option<StandbyClusterStatus>,
    /// Canceled when a newer status is written ahead of the batch.
    pub(super) status_superseded: CancellationToken,
}

impl Work {
    pub(super) fn is_empty(&self) -> bool {
        self.actions.is_empty()
            && self.objects.is_none()
            && self.renewals.is_none()
            && self.supplied.is_none()
            && self.slices.is_none()
            && self.budget.is_none()
            && self.orphans.is_empty()
            && self.started.is_none()
            && self.volumes.is_empty()
            && self.classes.is_empty()
            && self.status.is_none()
    }
}

/// Runs a batch of work. The status is written even if earlier steps fail.
pub(super) async fn run(context: &Context, key: &Key, work: Work) -> WorkDone {
    let mut done = WorkDone::default();
    Box::pin(steps(context, key, &work, &mut done)).await;
    if let Some(supplied) = &work.supplied {
        let read = user_objects::expiries(context, &work.cluster, supplied).await;
        done.expiries = done.check(context, "certificates", read);
        if let Some(read) = &done.expiries {
            context.metrics.per_cluster.record_supplied(key, read);
        }
    }
    if let Some(status) = work.status {
        let write = status::write(context, key, &status, BACKGROUND);
        if let Some(written) = work.status_superseded.run_until_cancelled(write).await
            && let Some(receipt) = done.check(context, "status", written)
        {
            done.status = Some((status, receipt));
        }
    }
    done
}

/// Runs the steps in order. A rejected step does not block later ones, because a quota, a webhook
/// or a name conflict can persist for a long time.
async fn steps(context: &Context, key: &Key, work: &Work, done: &mut WorkDone) {
    if let Some((pods, mode)) = &work.renewals {
        let outcome = actions::while_paused(context, &work.cluster, pods, &work.users, *mode).await;
        done.renewed = Some(done.record_objects(context, work, outcome));
    }
    if let Some(pods) = &work.objects {
        let outcome = actions::objects(context, &work.cluster, pods, &work.users).await;
        let outcome = match outcome {
            Ok(outcome) => outcome,
            failed => {
                done.check_write(
                    context,
                    "objects",
                    Writer::Objects,
                    Impact::Indirect,
                    failed,
                );
                return;
            }
        };
        if outcome.failed.is_none() {
            context.metrics.per_cluster.sweep_certificates(key);
        }
        done.objects = Some(done.record_objects(context, work, outcome));
    }
    if let Some(budget) = work.budget {
        let written = actions::budget(context, &work.cluster, budget.0).await;
        let unanswered = matches!(&written, Err(StepError::Api(error)) if !error.is_rejection());
        let written =
            done.check_write(context, "budget", Writer::Budget, Impact::Indirect, written);
        done.budget = written.map(|()| budget);
        done.state_unknown |= done.budget.is_none();
        // Remove nothing until the budget is in place, or a drain could evict a second pod.
        if unanswered {
            return;
        }
    }
    let result = actions::actions(context, &work.cluster, &work.actions).await;
    let result = done.record_checks(context, &work.actions, result);
    let executed = done.check_write(
        context,
        "actions",
        Writer::Actions,
        Impact::Indirect,
        result,
    );
    if executed.is_some() {
        done.actions.clone_from(&work.actions);
    }
    reload_identity(context, key, work, done).await;
    if let Some(slices) = &work.slices {
        let written =
            endpoints::write_slices(context, &work.cluster, &slices.changed, BACKGROUND).await;
        let written = done.check_write(
            context,
            "slices",
            Writer::ReadSlices,
            Impact::Clients,
            written,
        );
        done.slices = written.map(|()| slices.all.clone());
        done.state_unknown |= done.slices.is_none();
    }
    // A refused adoption has its own retry interval, so that it delays nothing else.
    for orphan in &work.orphans {
        if let Err(error) = adopt::orphan(context, &work.cluster, orphan).await {
            done.report(context, "adopt", &error.into());
        }
    }
    done.orphans.clone_from(&work.orphans);
    // Applying the objects includes this.
    if work.started.is_some() && work.objects.is_none() {
        crate::controller::apply::pods::mark_evictable(context, &work.cluster).await;
    }
    look_up(context, work, done).await;
    if done.failed != Some("volumes") {
        done.started.clone_from(&work.started);
    }
}

/// Reads the volumes and storage classes that the planner needs to know.
async fn look_up(context: &Context, work: &Work, done: &mut WorkDone) {
    for volume in &work.volumes {
        let affinity = storage::volume_affinity(context, volume).await;
        if let Some(affinity) = done.check(context, "volumes", affinity) {
            done.volumes.set_affinity(volume.clone(), affinity);
        }
    }
    for class in &work.classes {
        let grows = storage::expandable(context, class).await;
        if let Some(grows) = done.check(context, "classes", grows) {
            done.volumes.expandable.insert(class.clone(), grows);
        }
    }
}

/// Reloads the TLS identity after creating a pod, because that recreates the CA if it was deleted.
/// Nodes with new certificates accept only clients of the new CA, and the other nodes need new
/// certificates too.
async fn reload_identity(context: &Context, key: &Key, work: &Work, done: &mut WorkDone) {
    let creates_pod = |planned: &PlannedAction| matches!(planned.action, Action::CreatePod { .. });
    if done.objects.is_some() || !work.actions.iter().any(creates_pod) {
        return;
    }
    // Treat an unreadable identity as changed.
    let found = pki::identity(context, key, &work.cluster.uid).await;
    done.tls = found.ok().flatten().map(Arc::new);
    done.certificates_outdated = done.tls.is_none() || done.tls != work.tls;
}

#[cfg(test)]
mod tests;
