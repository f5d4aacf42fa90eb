//! Assembles the cluster's own batches: the plan's actions, the objects derived from the spec, certificates,
//! read slices and the status.

use std::collections::BTreeSet;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;

use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use serde_json::json;
use standby_api::reasons::EventReason;
use standby_api::{StandbyCluster, StandbyClusterStatus};
use standby_core::Micros;
use standby_operator_core::model::{Event, NodeFacts, Observation, PlannedAction};
use standby_operator_core::observe::{self, Orphan};
use standby_operator_core::plan::Plan;
use standby_operator_core::reconciler::background::{ApplySchedule, Digest, Slices};
use standby_operator_core::reconciler::limits::{REAPPLY_BACKOFF_DIVISOR, REAPPLY_INTERVAL_MS};
use standby_operator_core::reconciler::{Round, address_families};
use standby_operator_core::resources::backup::Task;
use standby_operator_core::resources::expiry::Supplied;
use standby_operator_core::resources::service::{self, Access};
use standby_operator_core::spec::validate::ValidatedCluster;
use standby_operator_core::status::differs;
use tracing::info;

use super::overdue_status::OverdueStatus;
use super::work::{self, Budget, Work, WorkDone};
use super::{Actor, Done, telemetry};
use crate::controller::apply::pki::Revocation;
use crate::controller::apply::users::UsersWork;
use crate::controller::apply::{endpoints, policies, status};
use crate::k8s::call::OVERDUE_STATUS;
use crate::limits::{
    ADOPT_RETRY_MS, REAPPLY_PER_CLUSTER_MS, SANDBOX_LOOKUP_AFTER_MS, STATUS_INTERVAL_MS,
    STATUS_INTERVAL_RESYNC_MS,
};

/// What background work last wrote, so that unchanged objects are not written again.
#[derive(Default)]
pub(super) struct Written {
    objects: ApplySchedule,
    /// The same for what goes on while the cluster is paused.
    renewals: ApplySchedule,
    /// What the users' Secrets were last brought in line with.
    users: UsersWork,
    /// When the user's certificates were last read.
    expiries_read_at: Option<Micros>,
    slices: Option<Vec<Digest>>,
    budget: Option<Budget>,
    status: Option<(StandbyClusterStatus, Micros)>,
    /// The latest version of the resource that is known to have that status.
    status_version: Option<u64>,
    overdue: OverdueStatus,
    /// The UIDs of the pods whose volumes were examined after their start.
    started: Vec<String>,
    /// The objects whose adoption was last attempted, and when.
    adoption: Option<(Vec<Orphan>, Micros)>,
}

impl Written {
    pub(super) fn are_objects_applied(&self) -> bool {
        self.objects.is_applied()
    }

    /// Whether to look for the renewal of an expired certificate. The operator watches only its own
    /// Secrets, and the status would report the outage until the next apply.
    fn is_recheck_due(&self, reapply_interval: Micros, now: Micros) -> bool {
        let interval = Micros(reapply_interval.0 / REAPPLY_BACKOFF_DIVISOR);
        self.expiries_read_at
            .is_none_or(|at| now.since(at) >= interval)
    }

    /// `orphans`, unless adopting all of them was attempted recently.
    fn adoptions_due(&self, orphans: Vec<Orphan>, now: Micros) -> Vec<Orphan> {
        let is_repeat = self.adoption.as_ref().is_some_and(|(attempted, at)| {
            now.since(*at) < Micros::from_millis(ADOPT_RETRY_MS)
                && orphans.iter().all(|orphan| attempted.contains(orphan))
        });
        if is_repeat { Vec::new() } else { orphans }
    }

    /// Notices that another status has replaced the last one written. A slow API server can complete an
    /// abandoned write after a later one, and an idle cluster has no change that would correct that.
    pub(super) fn forget_overwritten_status(&mut self, cached: &StandbyCluster) {
        let version = status::version(cached);
        if version > self.status_version {
            self.status_version = version;
            // In JSON, times have the precision that the API server stores.
            self.status
                .take_if(|(written, _)| json!(written) != json!(cached.status));
        }
    }

    fn status_is_due(&self, status: &StandbyClusterStatus, plan: &Plan, now: Micros) -> bool {
        if self.overdue.is_writing {
            return false;
        }
        let interval_ms = if plan.resyncs.is_empty() {
            STATUS_INTERVAL_MS
        } else {
            STATUS_INTERVAL_RESYNC_MS
        };
        self.status.as_ref().is_none_or(|(written, at)| {
            let is_old = now.since(*at) >= Micros::from_millis(interval_ms);
            differs(written, status) || (written != status && is_old)
        })
    }
}

impl Actor {
    /// Starts a batch if there is work to do and the reconciler allows it. Returns the time until a deferred apply
    /// of the spec's objects is due.
    pub(super) fn schedule_background(
        &mut self,
        round: &Round,
        actions: Vec<PlannedAction>,
    ) -> Option<Micros> {
        let schedule = self.start_batches(round, actions);
        let metrics = &self.context.metrics;
        let status = schedule.status;
        metrics.backups.record(&self.key, status.backup.as_ref());
        metrics.mirrors.record(&self.key, status.mirror.as_deref());
        metrics.groups.record(&self.key, &status.replica_groups);
        let status_due_in = self.write_status_if_overdue(&status);
        let work = self.collect_work(round, schedule.actions, status);
        let now = self.context.clock.now();
        if !work.is_empty() && self.reconciler.background().try_start(now) {
            if work.objects.is_some() {
                self.written.objects.begin_apply();
            }
            if work.renewals.is_some() {
                self.written.renewals.begin_apply();
            }
            if work.status.is_some() {
                for (node, progress) in &round.plan.resyncs {
                    info!(node, "{node} {progress}");
                }
            }
            let context = self.context.clone();
            let key = self.key.clone();
            self.spawn(async move { Done::Work(Box::new(work::run(&context, &key, work).await)) });
        }
        let deferred = self.written.objects.wait(now);
        deferred
            .into_iter()
            .chain(self.written.renewals.wait(now))
            .chain(schedule.deferred)
            .chain(status_due_in)
            .min()
    }

    /// Returns the time until `current` will be overdue, if it is not yet.
    fn write_status_if_overdue(&mut self, current: &StandbyClusterStatus) -> Option<Micros> {
        let stored = match &self.written.status {
            Some((written, _)) => written,
            None => &self.context.caches.cluster(&self.key)?.ok()?.status?,
        };
        let overdue = &mut self.written.overdue;
        let due_in = overdue.due_in(stored, current, self.context.clock.now())?;
        if due_in > Micros(0) {
            return Some(due_in);
        }
        overdue.start();
        let context = self.context.clone();
        let key = self.key.clone();
        let current = Box::new(current.clone());
        self.spawn(async move {
            let written = status::write(&context, &key, &current, OVERDUE_STATUS).await;
            let written = written
                .inspect_err(|error| telemetry::step_failed(&context.metrics, "status", error));
            Done::Status(written.ok().map(|receipt| (current, receipt)))
        });
        None
    }

    pub(super) fn on_overdue_status_done(
        &mut self,
        written: Option<(Box<StandbyClusterStatus>, status::Receipt)>,
    ) {
        self.written.overdue.is_writing = false;
        match written {
            Some((status, receipt)) => self.on_status_written(*status, &receipt),
            None => self.written.status = None,
        }
    }

    fn on_status_written(&mut self, status: StandbyClusterStatus, receipt: &status::Receipt) {
        self.written.status = Some((status, self.context.clock.now()));
        self.written.status_version = receipt.version;
        for field in &receipt.omitted {
            let message = format!(
                "{field} is not stored, because the CRD standbyclusters.standby.dev is older than the \
                 operator: apply the CRDs of the operator's version"
            );
            self.emit_once(&Event::new(EventReason::ObjectRefused, message));
        }
    }

    pub(super) fn on_work_done(&mut self, done: WorkDone) {
        for event in &done.events {
            self.emit_once(event);
        }
        self.record_outcomes(done.outcomes);
        let now = self.context.clock.now();
        if let Some(read) = &done.expiries {
            self.written.expiries_read_at = Some(now);
            let wall = self.context.clock.moment().wall;
            for event in self.reconciler.on_certificates_read(read, wall) {
                self.emit(&event);
            }
        }
        let background = self.reconciler.background();
        background.finish(done.failed.is_none(), done.actions, now);
        self.volumes.extend(done.volumes);
        if let Some(started) = done.started {
            self.written.started = started;
        }

        let written = &mut self.written;
        if !done.orphans.is_empty() {
            written.adoption = Some((done.orphans, now));
        }
        if let Some((found, mut work)) = done.users {
            if let Some(found) = found {
                work.ledger = Some(found.ledger.clone());
                let access = self.reconciler.access();
                access.on_secrets_checked(found.ledger, found.secrets);
            }
            written.users = work;
        }
        for (schedule, applied) in [
            (&mut written.objects, done.objects),
            (&mut written.renewals, done.renewed),
        ] {
            let Some((cluster, rejected)) = applied else {
                continue;
            };
            if let Some(open) = done.open_policies.clone() {
                self.reconciler.access().on_policies_checked(&cluster, open);
            }
            schedule.record_apply(cluster, rejected, now);
            schedule.revoking = done.revocation == Revocation::InProgress;
        }
        if let Revocation::Finished(request) = done.revocation {
            self.reconciler.on_revocation_finished(request);
        }
        if done.certificates_outdated {
            written.objects = ApplySchedule::default();
        }
        if done.state_unknown {
            (written.slices, written.budget) = (None, None);
        }
        if let Some(slices) = done.slices {
            written.slices = Some(slices);
        }
        if let Some(budget) = done.budget {
            written.budget = Some(budget);
        }
        if let Some((status, receipt)) = done.status {
            self.on_status_written(status, &receipt);
        }
        if let Some(tls) = done.tls {
            self.set_identity(tls);
        }
    }

    /// How often objects are applied again although nothing changed.
    pub(super) fn reapply_interval(&self) -> Micros {
        let clusters = u64::try_from(self.context.caches.count()).unwrap_or(u64::MAX);
        let base_ms = REAPPLY_INTERVAL_MS.max(clusters.saturating_mul(REAPPLY_PER_CLUSTER_MS));
        // Vary it by 25% per cluster, so that a new leader's clusters drift apart.
        let mut hasher = DefaultHasher::new();
        self.key.hash(&mut hasher);
        let permille = 750 + hasher.finish() % 500;
        Micros::from_millis(base_ms / 1_000 * permille)
    }

    fn collect_work(
        &mut self,
        round: &Round,
        actions: Vec<PlannedAction>,
        status: StandbyClusterStatus,
    ) -> Work {
        let Round { observation, plan } = round;
        let cluster = self.cluster();
        let now = self.context.clock.now();
        let interval = self.reapply_interval();
        let users = UsersWork {
            ledger: self.reconciler.access().ledger().cloned(),
            applied: round.applied_users(),
        };
        let known = &self.written.users;
        let users_due = users.ledger != known.ledger
            || (users.applied.is_some() && users.applied != known.applied);
        let paused = self.reconciler.is_paused(round);
        let may_apply = self.reconciler.may_apply(round);
        let versions = self.context.caches.guards.versions(&self.key);
        self.written.objects.observe_versions(versions);
        self.written.renewals.observe_versions(versions);
        if paused {
            // What was skipped meanwhile is due as soon as the pause ends.
            self.written.objects = ApplySchedule::default();
        } else {
            self.written.renewals = ApplySchedule::default();
        }
        let objects_due = self.objects_are_due(&cluster, interval, now) || users_due;
        let renewals = &mut self.written.renewals;
        let renewals_due = paused && (renewals.is_due(&cluster, &[], interval, now) || users_due);
        let mode = match self.reconciler.spec() {
            spec if spec.is_unreadable() => policies::Mode::Leave,
            spec if spec.is_partial() => policies::Mode::NarrowExisting,
            _ => policies::Mode::Narrow,
        };

        let written = &self.written;
        let known_slices = written.slices.as_deref().filter(|_| !objects_due);
        let families = address_families(observation, &self.cached_slices());
        let slices = endpoints::read_slices(&cluster, round, &families);
        let slices = Slices::to_write(slices, known_slices);
        let orphans = may_apply.then(|| {
            let caches = &self.context.caches;
            caches.with_view(&self.key, |view| {
                observe::orphans(&self.objects(), view, &cluster)
            })
        });
        let budget = Budget(plan.min_available);
        let budget_due = objects_due || written.budget != Some(budget);
        let pods = observation
            .all_nodes()
            .filter_map(|(_, facts)| facts.pod.as_ref());
        let started = pods
            .filter(|pod| pod.container.has_started())
            .map(|pod| pod.uid.clone());
        let started: Vec<_> = started.collect();
        let has_new_pod = may_apply && started.iter().any(|uid| !written.started.contains(uid));
        let is_applying = renewals_due || (may_apply && objects_due);
        let has_expired = self.reconciler.has_expired_certificate();
        let is_mirroring = self.backups.facts.pods.contains_key(&Task::Mirror);
        let supplied = (is_applying || (has_expired && written.is_recheck_due(interval, now)))
            .then(|| Supplied::all(&cluster, is_mirroring));
        Work {
            cluster,
            supplied,
            users,
            tls: self.tls.borrow().clone(),
            actions,
            renewals: renewals_due.then(|| (pods_with_certificates(observation), mode)),
            objects: (may_apply && objects_due).then(|| pods_with_certificates(observation)),
            slices: (may_apply && !slices.changed.is_empty()).then_some(slices),
            budget: (may_apply && budget_due).then_some(budget),
            orphans: written.adoptions_due(orphans.unwrap_or_default(), now),
            started: has_new_pod.then_some(started),
            volumes: self.volumes_to_look_up(observation, has_new_pod),
            classes: self.classes_to_look_up(observation, may_apply && objects_due),
            status: written.status_is_due(&status, plan, now).then_some(status),
            status_superseded: written.overdue.superseded.clone(),
        }
    }

    /// Whether to apply the objects derived from the spec. Emits an Event if another client keeps modifying a
    /// Service.
    fn objects_are_due(
        &mut self,
        cluster: &Arc<ValidatedCluster>,
        interval: Micros,
        now: Micros,
    ) -> bool {
        let services = Access::ALL.map(|access| service::service(cluster, access));
        let caches = &self.context.caches;
        let matches = services
            .each_ref()
            .map(|service| caches.service_matches(service));
        let schedule = &mut self.written.objects;
        let due = schedule.is_due(cluster, &matches, interval, now);
        if schedule.is_contested()
            && let Some(modified) = matches.iter().position(|matched| *matched == Some(false))
        {
            let name = services[modified].metadata.name.as_deref();
            let message = format!(
                "another client keeps modifying Service {}, and the operator keeps reverting it; create \
                 a separate Service instead",
                name.unwrap_or_default()
            );
            self.emit_once(&Event::new(EventReason::ServiceChanged, message));
        }
        due
    }

    /// Volumes whose node affinity is unknown but now matters, because their host is down or cordoned or their pod
    /// is unscheduled or does not start. Longhorn adds an affinity only when it attaches a volume, so with
    /// `has_new_pod`, those that had none are read again.
    fn volumes_to_look_up(&self, observation: &Observation, has_new_pod: bool) -> Vec<String> {
        let now = self.context.clock.now();
        let is_long = |since| now.since(since) >= Micros::from_millis(SANDBOX_LOOKUP_AFTER_MS);
        let may_move = |facts: &NodeFacts| {
            let pod = facts.pod.as_ref();
            facts.is_host_down()
                || pod.is_some_and(|pod| pod.cordoned || pod.host.is_none())
                || pod
                    .and_then(|pod| pod.sandbox_pending_since)
                    .is_some_and(is_long)
        };
        let to_look_up = |pvc: Arc<PersistentVolumeClaim>| {
            let facts = observation.any_node(pvc.metadata.name.as_deref()?)?;
            let volume = pvc.spec.as_ref()?.volume_name.clone()?;
            let is_needed = may_move(facts) && !self.volumes.is_known(&volume);
            let may_be_pinned = has_new_pod && self.volumes.is_movable(&volume);
            (is_needed || may_be_pinned).then_some(volume)
        };
        let pvcs = self.context.caches.pvcs(&self.key);
        pvcs.into_iter().filter_map(to_look_up).collect()
    }

    /// Unknown storage classes that PVCs may expand in or must move to. With `recheck`, also classes that were
    /// missing or did not allow expansion, since an administrator may have changed that.
    fn classes_to_look_up(&self, observation: &Observation, recheck: bool) -> Vec<String> {
        let mut classes = BTreeSet::new();
        for (name, facts) in observation.all_nodes() {
            let Some(pvc) = &facts.pvc else { continue };
            let desired = observation.cluster.desired_for(name);
            if pvc.requested_bytes < desired.storage_bytes || desired.storage_max_bytes.is_some() {
                classes.extend(&pvc.class);
            }
            if pvc.lacks_class(desired.storage_class.as_deref()) {
                classes.extend(&desired.storage_class);
            }
        }
        classes.retain(|class| {
            let known = self.volumes.expandable.get(*class);
            known.is_none_or(|expandable| recheck && *expandable != Some(true))
        });
        classes.into_iter().cloned().collect()
    }
}

/// The pods whose certificates are kept current. A replica gets its first one with its pod.
fn pods_with_certificates(observation: &Observation) -> Vec<String> {
    let replicas = observation.replicas.iter();
    let running = replicas.filter(|(_, facts)| facts.active_pod().is_some());
    let mut pods = observation.wanted_or_running();
    pods.extend(running.map(|(name, _)| name.clone()));
    pods
}

#[cfg(test)]
mod tests;
