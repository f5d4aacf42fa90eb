//! The reconcile loop of one cluster, without I/O. The operator and the simulator both drive it.
//!
//! A driver passes each [`Input`] to [`Reconciler::handle`] and executes the returned [`Effect`]s in
//! order. The last effect of each batch names the input that comes next. One pass:
//!
//! 1. reads the recorded view live if the known one may be stale (V10);
//! 2. observes the cluster, plans, sends commands to the nodes and publishes the endpoint;
//! 3. records the planned view, if there is one, and returns to step 2;
//! 4. schedules background work, unless a failover has priority, and requeues.

mod api_call;
mod api_timeout;
pub mod background;
pub mod balance;
mod endpoint;
mod events;
mod feed;
pub mod fleet;
mod last_failover;
pub mod limits;
mod messages;
mod monitor;
mod node_commands;
mod pass;
mod pod_specs;
mod record;
mod retry;
mod round;
pub mod scratch;
mod session;
mod site;
mod slow_moves;
mod spec;
mod trial;
mod upgrade;
mod view_freshness;

use std::collections::BTreeMap;
use std::sync::Arc;

use jiff::Timestamp;
use standby_api::{StandbyCluster, StandbyClusterStatus};
use standby_core::{Epoch, Micros};

pub use self::api_call::{ApiFailure, FailureKind, Urgency};
pub use self::api_timeout::ApiTimeout;
pub use self::background::BackgroundWork;
pub use self::endpoint::{
    CachedSlices, Endpoint, EndpointWrite, address_families, endpoint_targets,
};
pub use self::feed::{FeedConfig, Source};
pub use self::messages::{Effect, Input, Report, Requeue, Step};
pub use self::monitor::{Monitoring, monitored_nodes};
pub use self::node_commands::{Commands, NodeCommands};
pub use self::record::{RecordError, ViewRecord, ViewWrite, prepare_write};
pub use self::round::Round;
pub use self::session::{Arrival, Command, NodeLink, Session};
pub use self::site::{feed_targets, read_targets};
pub use self::spec::{ActiveSpec, SpecContext};
pub use self::view_freshness::ViewHints;
pub use crate::rules::users::UserList;

use self::background::Lanes;
use self::endpoint::EndpointPublisher;
use self::events::EventFilter;
use self::pass::Stage;
use self::retry::Retry;
use self::upgrade::Upgrade;
use crate::backup::{self, BackupPlan, BackupSupervisor};
use crate::model::{BackupFacts, ClusterFacts, Event, Moment, NodeFacts, Observation, Recorded};
use crate::resources::endpoint_slice::Family;
use crate::resources::expiry::{Expiry, Supplied};
use crate::resources::view::merge_losses;
use crate::status;
use crate::tracker::{Access, Impact, Refusals, Tracker};

/// The state that the leader keeps for one cluster.
#[derive(Clone, Debug, Default)]
pub struct Reconciler {
    /// UID of the `StandbyCluster`. Empty until the first spec is loaded.
    uid: String,
    spec: ActiveSpec,
    tracker: Tracker,
    /// The last computed status, or initially the one that the previous leader wrote.
    status: Option<StandbyClusterStatus>,
    upgrade: Upgrade,

    recorded: Recorded,
    record: ViewRecord,
    /// When `recorded` was last confirmed by a live read or by our own write.
    confirmed_at: Option<Micros>,
    /// Writes depended on the previous leader's host or zone, so a failover may wait for the first read.
    was_monitored: bool,
    /// The round whose view was sent last, until that view is seen recorded.
    unconfirmed_write: Option<Arc<Round>>,

    stage: Stage,
    /// Number of plans made in the current pass.
    rounds: usize,
    /// Recording a view failed in the current pass.
    write_failed: bool,
    /// Delay after failed passes.
    retry: Retry<{ limits::FAILOVER_RETRY_MAX_MS }>,

    endpoints: BTreeMap<Family, EndpointPublisher>,
    background: BackgroundWork,
    lanes: Lanes,
    backups: BackupSupervisor,
    events: EventFilter,
    /// The old primary's last epoch in the failover that was reported last, so that each is
    /// reported only once.
    reported_failover: Option<Epoch>,
    /// Effects of the input that is being handled.
    effects: Vec<Effect>,
}

impl Reconciler {
    /// Validates the resource's spec before a pass. If the resource could not be deserialized,
    /// `resource` holds only its metadata and `decode_error` is the reason.
    pub fn load_spec(
        &mut self,
        resource: &StandbyCluster,
        decode_error: Option<&str>,
        context: &SpecContext<'_>,
        moment: Moment,
    ) {
        let uid = resource.metadata.uid.as_deref().unwrap_or_default();
        if self.uid != uid {
            if !self.uid.is_empty() {
                self.forget_previous_resource();
            }
            uid.clone_into(&mut self.uid);
            self.status.clone_from(&resource.status);
            if let Some(status) = &self.status {
                self.tracker.restore_from_status(status, moment);
                self.tracker.restore_committed(status, uid);
            }
            let rollout = self
                .status
                .as_ref()
                .and_then(|status| status.rollout.clone());
            let rollout = rollout.unwrap_or_default();
            self.spec.pod_specs.restore(&rollout);
            self.upgrade.status = rollout.upgrade;
        }
        self.upgrade.soak = context.settings.rollout_soak;
        let before = self.spec.cluster().cloned();
        self.spec.load(resource, decode_error, context);
        if let (Some(before), Some(after)) = (before, self.spec.cluster().cloned()) {
            // What was known about the retained volumes says nothing about other ones.
            if before.id != after.id {
                self.tracker = Tracker::default();
            }
            if before.inherited != after.inherited {
                self.invalidate_endpoints();
            }
        }
        self.apply_admission();
    }

    /// Drops what was known about a deleted resource whose name has been reused.
    fn forget_previous_resource(&mut self) {
        self.spec = ActiveSpec::default();
        self.tracker = Tracker::default();
        self.recorded = Recorded::Unknown;
        self.record = ViewRecord::default();
        self.invalidate_endpoints();
        self.events = EventFilter::default();
        self.backups = BackupSupervisor::default();
    }

    /// Makes the next plan write the read-write slices again.
    fn invalidate_endpoints(&mut self) {
        let publishers = self.endpoints.values_mut();
        publishers.for_each(EndpointPublisher::invalidate);
    }

    /// Completes the driver's facts into the observation that [`Effect::Observe`] asks for.
    /// `nodes` includes those that never take over.
    #[must_use]
    pub fn observation(
        &self,
        mut cluster: ClusterFacts,
        nodes: BTreeMap<String, NodeFacts>,
        wall: Timestamp,
    ) -> Observation {
        cluster.start.has_inherited_view = !self.record.is_own;
        // The status preserves the losses if the view object was lost.
        let status = self.status.as_ref();
        let in_status = status.map_or(&[][..], |status| &status.data_loss);
        // A closing view gives no node a role, so the planner sees it only as a part of the spec.
        let recorded = match &self.recorded {
            Recorded::View(_) if cluster.sites.is_replica() => Recorded::Absent,
            recorded => recorded.clone(),
        };
        Observation {
            cluster,
            wall,
            recorded,
            losses: merge_losses(self.record.losses(), in_status),
            recorded_level: self.record.level(),
            nodes,
            replicas: BTreeMap::new(),
        }
        .with_replicas_apart()
    }

    /// Computes the cluster's status at the end of a pass, and plans the backup pods, whose problems are
    /// part of it.
    pub fn update_status(
        &mut self,
        round: &Round,
        facts: &BackupFacts,
        moment: Moment,
    ) -> (StandbyClusterStatus, BackupPlan) {
        if let Some(outage) = &mut self.tracker.outage
            && facts.is_restoring(moment.wall)
        {
            outage.note_progress("the data is being restored".to_owned(), moment.now);
        }
        let (observation, plan) = (&round.observation, &round.plan);
        let (tracker, previous) = (&self.tracker, self.status.as_ref());
        let inputs = status::Inputs {
            observation,
            plan,
            tracker,
            previous,
            moment,
        };
        let mut backups = BackupPlan::default();
        let mut status = status::build(inputs, self.spec.error(), |status, problems| {
            let Some(cluster) = self.spec.cluster() else {
                return;
            };
            let inputs = backup::Inputs {
                cluster,
                observation,
                plan,
                facts,
                previous,
                moment,
            };
            backups = self.backups.plan(inputs, status, problems);
        });
        status.committed =
            (tracker.committed_status(observation, &self.uid)).filter(|_| plan.has_own_views());
        self.report_rollout(round, &mut status, moment.wall);
        self.status = Some(status.clone());
        // Nothing is built from an invalid spec.
        if self.spec.is_partial() {
            backups.actions.clear();
        }
        (status, backups)
    }

    /// Whether an Event raised by the driver is new. Each is emitted at most once per epoch.
    pub fn should_emit(&mut self, event: &Event) -> bool {
        self.events.is_new(self.epoch(), event)
    }

    /// The epoch of the recorded view, or 0 if there is none or it is unknown.
    #[must_use]
    pub fn epoch(&self) -> Epoch {
        match &self.recorded {
            Recorded::View(view) => view.epoch,
            Recorded::Unknown | Recorded::Absent => Epoch(0),
        }
    }

    /// The UID of the `StandbyCluster`.
    #[must_use]
    pub fn uid(&self) -> &str {
        &self.uid
    }

    /// The spec in effect.
    #[must_use]
    pub fn spec(&self) -> &ActiveSpec {
        &self.spec
    }

    /// The planner's tracker.
    #[must_use]
    pub fn tracker(&self) -> &Tracker {
        &self.tracker
    }

    /// Lets the simulator's mutation tests corrupt the tracker.
    pub fn tracker_mut(&mut self) -> &mut Tracker {
        &mut self.tracker
    }

    /// The writes that the API server refuses. The driver reports those of background work.
    pub fn refusals(&mut self) -> &mut Refusals {
        &mut self.tracker.refusals
    }

    /// The state of the users' certificates and of the policies. The driver reports what it has found.
    pub fn access(&mut self) -> &mut Access {
        &mut self.tracker.access
    }

    /// Records that no certificate from before the revocation `request` is trusted any more.
    pub fn on_revocation_finished(&mut self, request: String) {
        self.tracker.finished_revocation = Some(request);
    }

    /// Records when the user's certificates expire, as read at `wall`. Returns the Events to emit.
    pub fn on_certificates_read(
        &mut self,
        read: &[(Supplied, Expiry)],
        wall: Timestamp,
    ) -> Vec<Event> {
        self.tracker.certificates.update(read, wall)
    }

    /// Whether the status reports one of them as expired.
    #[must_use]
    pub fn has_expired_certificate(&self) -> bool {
        self.tracker
            .certificates
            .expired(Impact::Indirect)
            .is_some()
    }

    /// The cluster's own lane of background work. The driver reports to it when a batch starts and finishes.
    pub fn background(&mut self) -> &mut BackgroundWork {
        &mut self.background
    }
}
