//! Work beside the actor: objects, pods, certificates, read slices, status. At most one piece of
//! work runs at a time, and the read-write slice has a lane of its own.

use std::collections::BTreeSet;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;

use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use k8s_openapi::api::discovery::v1::EndpointSlice;
use standby_api::StandbyClusterStatus;
use standby_core::Micros;
use standby_operator_core::observe::{HostFacts, NodeFacts, Observation};
use standby_operator_core::plan::{Action, Notice, Phase, Plan, PlannedAction};
use standby_operator_core::resources::service::{self, Access};
use standby_operator_core::spec::validate::ValidatedCluster;
use standby_operator_core::status::{differs, status};
use tokio::sync::mpsc;
use tracing::{Instrument, Span};

use super::Actor;
use super::apply_schedule::ApplySchedule;
use super::retry::Retry;
use super::work::{self, Budget, Work, WorkDone};
use super::written_slice::WrittenSlice;
use crate::context::{Context, Key};
use crate::controller::apply::endpoints::{self, Endpoint, Slices};
use crate::controller::observe::{Volumes, class_of};
use crate::k8s::call::{ApiError, CallPolicy};
use crate::limits::{
    CACHE_LAG_MS, FAILOVER_RETRY_MAX_MS, REAPPLY_INTERVAL_MS, REAPPLY_PER_CLUSTER_MS, RETRY_MAX_MS,
    STATUS_INTERVAL_MS,
};
use crate::nodes::tls::OperatorTls;

/// What a task beside the actor has to say.
pub(super) enum Done {
    /// The read-write slice was written, or not.
    Endpoint(Endpoint, Result<Option<String>, ApiError>),
    /// The rest was done.
    Work(Box<WorkDone>),
}

/// The lanes beside one actor.
pub(super) struct Background {
    context: Arc<Context>,
    key: Key,
    send: mpsc::Sender<Done>,
    busy: bool,
    retry: Retry,
    announcing: bool,
    announce_retry: Retry,
    /// The read-write slice as this operator wrote it last.
    slice: WrittenSlice,
    applied: ApplySchedule,
    /// When the certificates of a paused cluster were looked at last.
    renewed: Option<Micros>,
    slices: Option<Vec<EndpointSlice>>,
    /// How many pods a drain must leave, as it was written last.
    budget: Option<Budget>,
    status: Option<(StandbyClusterStatus, Micros)>,
    /// What was carried out last. The caches show it a little later, and plans repeat it until then.
    acted: Option<(Vec<PlannedAction>, Micros)>,
}

impl Background {
    pub(super) fn new(context: Arc<Context>, key: Key, send: mpsc::Sender<Done>) -> Self {
        Self {
            context,
            key,
            send,
            busy: false,
            retry: Retry::up_to(RETRY_MAX_MS),
            announcing: false,
            announce_retry: Retry::up_to(FAILOVER_RETRY_MAX_MS),
            slice: WrittenSlice::default(),
            applied: ApplySchedule::default(),
            renewed: None,
            slices: None,
            budget: None,
            status: None,
            acted: None,
        }
    }

    /// Writes the read-write slice, unless it is being written, or has just failed.
    pub(super) fn announce(
        &mut self,
        cluster: Arc<ValidatedCluster>,
        announced: Endpoint,
        policy: CallPolicy,
    ) {
        if self.announcing || !self.announce_retry.may(self.context.clock.now()) {
            return;
        }
        self.announcing = true;
        let (context, send) = (self.context.clone(), self.send.clone());
        let version = self.slice.version.clone();
        let write = async move {
            let result =
                endpoints::read_write(&context, &cluster, &announced, version, policy).await;
            // Fails only when the actor has ended.
            let _ = send.send(Done::Endpoint(announced, result)).await;
        };
        tokio::spawn(write.instrument(Span::current()));
    }

    /// The read-write slice was written, or not.
    pub(super) fn announced(&mut self, result: &Result<Option<String>, ApiError>) {
        self.announcing = false;
        self.announce_retry
            .note(result.is_ok(), self.context.clock.now());
        match result {
            Ok(version) => self.slice.written(version.clone()),
            // Somebody else wrote it, or took it away.
            Err(error) if error.is_rejection() => self.slice.written(None),
            // Whether it was written is not known; if it was, the next write is refused.
            Err(_) => {}
        }
    }

    /// Whether the read-write slice is not what this operator wrote last, by the version that `stands`
    /// there: a write of an operator that leads no more may arrive late.
    pub(super) fn is_overwritten(&mut self, stands: Option<String>) -> bool {
        // What stands there may be what is being written.
        !self.announcing && self.slice.is_overwritten(stands)
    }

    /// Takes in what was done, and returns an identity if one was made or read.
    pub(super) fn finished(
        &mut self,
        done: Box<WorkDone>,
        volumes: &mut Volumes,
    ) -> Option<Arc<OperatorTls>> {
        let now = self.context.clock.now();
        self.busy = false;
        self.retry.note(done.failed.is_none(), now);
        volumes.extend(done.volumes);
        if !done.actions.is_empty() {
            self.acted = Some((done.actions, now));
        }
        if done.renewed {
            self.renewed = Some(now);
        }
        if let Some((cluster, refused)) = done.objects {
            self.applied.record_apply(cluster, refused, now);
        }
        if done.outdated {
            self.applied = ApplySchedule::default();
        }
        if done.unsure {
            (self.slices, self.budget) = (None, None);
        }
        if let Some(slices) = done.slices {
            self.slices = Some(slices);
        }
        if let Some(budget) = done.budget {
            self.budget = Some(budget);
        }
        if let Some(status) = done.status {
            self.status = Some((status, now));
        }
        done.tls
    }

    /// When failed work that is still wanted may be tried again, from `now`; none when there is none.
    pub(super) fn retry_in(&mut self, now: Micros) -> Option<Micros> {
        let work = self.retry.wait(now).filter(|_| !self.busy);
        let announce = self.announce_retry.wait(now).filter(|_| !self.announcing);
        let objects = self.applied.wait(now).filter(|_| !self.busy);
        let again = self.acted.as_ref().and_then(|(_, at)| {
            let shown = at.plus(Micros::from_millis(CACHE_LAG_MS));
            (shown >= now).then(|| shown.since(now).plus(Micros::from_millis(1)))
        });
        let all = work.into_iter().chain(announce).chain(objects);
        all.chain(again).min()
    }

    /// Whether exactly this was just carried out, so that the caches may not show it yet.
    fn just_did(&self, planned: &PlannedAction) -> bool {
        let now = self.context.clock.now();
        self.acted.as_ref().is_some_and(|(acted, at)| {
            now.since(*at) <= Micros::from_millis(CACHE_LAG_MS)
                && acted.iter().any(|done| done.action == planned.action)
        })
    }

    /// How often what is not watched is applied anew.
    pub(super) fn reapply_interval(&self) -> Micros {
        let clusters = u64::try_from(self.context.caches.count()).unwrap_or(u64::MAX);
        let usual = REAPPLY_INTERVAL_MS.max(clusters.saturating_mul(REAPPLY_PER_CLUSTER_MS));
        let mut name = DefaultHasher::new();
        self.key.hash(&mut name);
        // From three quarters to five quarters.
        let share = 750 + name.finish() % 500;
        Micros::from_millis(usual / 1_000 * share)
    }

    /// Whether the objects that follow from the specification are to be applied now.
    fn objects_are_due(&mut self, cluster: &Arc<ValidatedCluster>) -> bool {
        let caches = &self.context.caches;
        let stands = |access| caches.service_matches(&service::service(cluster, access));
        let (services, now) = (Access::ALL.map(stands), self.context.clock.now());
        let every = self.reapply_interval();
        self.applied.is_due(cluster, &services, every, now)
    }

    /// Whether certificates that nobody sees to otherwise are to be looked at.
    fn renewals_are_due(&self) -> bool {
        self.due(self.renewed, self.reapply_interval().as_millis())
    }

    /// What to tell of a Service that somebody keeps changing.
    fn fought_over(&self, cluster: &ValidatedCluster) -> Option<Notice> {
        let services = Access::ALL.map(|access| service::service(cluster, access));
        let mut services = services.iter().filter(|_| self.applied.is_contested());
        let changed = services.find(|it| self.context.caches.service_matches(it) == Some(false))?;
        let name = changed.metadata.name.as_deref().unwrap_or_default();
        Some(Notice {
            reason: "ServiceChanged",
            warning: true,
            message: format!(
                "somebody keeps changing Service {name}, and the operator puts it right: make a Service of \
                 your own beside it instead"
            ),
        })
    }

    fn due(&self, since: Option<Micros>, every_ms: u64) -> bool {
        let now = self.context.clock.now();
        since.is_none_or(|at| now.since(at) >= Micros::from_millis(every_ms))
    }

    fn start(&mut self, work: Work) {
        let nothing = work.actions.is_empty()
            && work.objects.is_none()
            && work.renews.is_none()
            && work.slices.is_none()
            && work.budget.is_none()
            && work.volumes.is_empty()
            && work.classes.is_empty()
            && work.status.is_none();
        if self.busy || nothing || !self.retry.may(self.context.clock.now()) {
            return;
        }
        self.busy = true;
        let (context, key, send) = (self.context.clone(), self.key.clone(), self.send.clone());
        let run = async move {
            let done = work::run(&context, &key, work).await;
            // Fails only when the actor has ended.
            let _ = send.send(Done::Work(Box::new(done))).await;
        };
        tokio::spawn(run.instrument(Span::current()));
    }
}

impl Actor {
    /// Hands everything that is not hot to the task beside.
    pub(super) fn beside(
        &mut self,
        cluster: &Arc<ValidatedCluster>,
        observation: &Observation,
        plan: &Plan,
    ) {
        let moment = self.context.clock.moment();
        let now = status(
            observation,
            plan,
            &self.memory,
            self.complaint.as_deref(),
            self.status.as_ref(),
            moment,
        );
        self.status = Some(now.clone());
        let changed = self.background.objects_are_due(cluster);
        if let Some(notice) = self.background.fought_over(cluster) {
            self.tell(&notice);
        }
        let background = &self.background;
        let write = match &background.status {
            None => true,
            Some((written, at)) => {
                differs(written, &now)
                    || (*written != now && background.due(Some(*at), STATUS_INTERVAL_MS))
            }
        };
        let deleting = plan.phase == Phase::Deleting;
        // Of a specification that is wrong nothing is built.
        let paused = plan.withheld.is_some() || self.partial;
        let written = background.slices.as_deref().filter(|_| !changed);
        let slices = Slices::to_write(endpoints::read_slices(cluster, observation), written);
        let budget = Budget(plan.min_available);
        let slices_changed = !deleting && !paused && !slices.changed.is_empty();
        let work = Work {
            cluster: cluster.clone(),
            tls: self.tls.borrow().clone(),
            actions: plan
                .actions
                .iter()
                .filter(|p| !p.action.is_on_failover_path() && !background.just_did(p))
                .filter(|p| deleting || self.knows_enough_for(&p.action, observation))
                .cloned()
                .collect(),
            renews: ((plan.withheld.is_some() || self.partial) && background.renewals_are_due())
                .then(|| observation.wanted_or_running()),
            objects: (changed && !deleting && !paused).then(|| observation.wanted_or_running()),
            slices: slices_changed.then_some(slices),
            budget: (!deleting && !paused && (changed || background.budget != Some(budget)))
                .then_some(budget),
            volumes: self.unknown_volumes(observation),
            classes: self.unknown_classes(observation, changed && !deleting && !paused),
            status: write.then_some(now),
        };
        self.background.start(work);
    }

    /// Whether enough is known of the specification to carry an action out.
    fn knows_enough_for(&self, action: &Action, observation: &Observation) -> bool {
        !self.partial || (!self.unread && action.restarts_existing_node(observation))
    }

    /// Volumes of which it matters now where they can be used: their host is away or about to be
    /// emptied, or their pod finds none.
    fn unknown_volumes(&self, observation: &Observation) -> Vec<String> {
        let matters = |facts: &NodeFacts, _| {
            let pod = facts.pod.as_ref();
            let volume_host = facts.pvc.as_ref().map_or(facts.host, |pvc| pvc.volume_host);
            let away = |host| matches!(host, HostFacts::NotReady(_) | HostFacts::Gone(_));
            away(facts.host)
                || away(volume_host)
                || pod.is_some_and(|pod| pod.cordoned || pod.host.is_none())
        };
        self.claims_that(observation, matters)
            .iter()
            .filter_map(|pvc| pvc.spec.as_ref()?.volume_name.clone())
            .filter(|volume| !self.volumes.is_known(volume))
            .collect()
    }

    /// Storage classes of claims that are to grow. One that could not grow is looked at `again` now and
    /// then: somebody may have changed it.
    fn unknown_classes(&self, observation: &Observation, again: bool) -> Vec<String> {
        let small = |facts: &NodeFacts, wanted| {
            let pvc = facts.pvc.as_ref();
            pvc.is_some_and(|pvc| pvc.requested_bytes < wanted)
        };
        let classes: BTreeSet<String> = self
            .claims_that(observation, small)
            .iter()
            .filter_map(|pvc| class_of(pvc).map(ToOwned::to_owned))
            .filter(|class| match self.volumes.expandable.get(class) {
                None => true,
                Some(expandable) => again && !expandable,
            })
            .collect();
        classes.into_iter().collect()
    }

    fn claims_that(
        &self,
        observation: &Observation,
        matters: fn(&NodeFacts, u64) -> bool,
    ) -> Vec<Arc<PersistentVolumeClaim>> {
        let wanted = observation.cluster.desired.storage_bytes;
        let mut pvcs = self.context.caches.pvcs(&self.key);
        pvcs.retain(|pvc| {
            let name = pvc.metadata.name.as_ref();
            name.and_then(|name| observation.node(name))
                .is_some_and(|facts| matters(facts, wanted))
        });
        pvcs
    }
}
