//! Multi-step failures that random faults would almost never produce. A run includes at most one,
//! between two storms, and the cluster must heal from it.

mod approved_data_loss;
mod control_plane_outage;
mod force_deleted_primary;
mod group_partition;
mod home_zone_failure;
mod lost_writes;
mod overwritten_endpoint;
mod primary_rollback;
mod puller_failure;
mod restored_view;

use standby_api::reasons::Phase;

use crate::report::FaultKind;
use crate::time::{MS, Time};
use crate::workload::Workload;
use crate::world::{Event, ProcRef, World};

/// How often a scenario checks the condition it waits for.
const POLL_INTERVAL: Time = 5 * MS;

/// A multi-step failure, run against the real operator.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scenario {
    /// The API server and all operators are down for a long time (V9).
    ControlPlaneOutage,
    /// A fenced primary steps down, and the administrator approves the promotion of a node outside
    /// the complete set.
    ApprovedDataLoss,
    /// The API server is restored to a view from the middle of a failover, and a new leader takes
    /// over while the nodes with a later view are unreachable (V10).
    RestoredView,
    /// The primary's pod is force-deleted while its process keeps running (V5).
    ForceDeletedPrimary,
    /// The primary's volume is rolled back, and a new leader takes over that can reach no other
    /// node (V6, V11).
    PrimaryRollback,
    /// The same, after the status has received a later commit index.
    RollbackBelowStatus,
    /// A late write from a former leader empties the read-write `EndpointSlice`.
    OverwrittenEndpoint,
    /// Only a lagging replica's volume survives, and its promotion loses acknowledged writes. It
    /// does nothing with etcd, whose history checker assumes that no write is lost.
    LostWrites,
    /// A group is partitioned while the home fails over, recovers its view and replaces its pods.
    GroupPartition,
    /// The hosts of all candidates fail, and only an operator and the groups survive (V12).
    HomeZoneFailure,
    /// The member that pulls from the home for its group fails while no operator runs.
    PullerFailure,
}

impl Scenario {
    /// Draws the scenario of a run, if any.
    pub fn draw<W: Workload>(world: &mut World<W>) -> Option<Self> {
        let has_groups = !world.groups.is_empty();
        match world.rng.below(100) {
            0..8 => Some(Self::ControlPlaneOutage),
            8..18 => Some(Self::ApprovedDataLoss),
            18..30 => Some(Self::RestoredView),
            30..55 if W::SURVIVES_DATA_LOSS => Some(Self::LostWrites),
            55..70 if has_groups => Some(Self::GroupPartition),
            70..85 if has_groups => Some(Self::HomeZoneFailure),
            85.. if has_groups => Some(Self::PullerFailure),
            _ => None,
        }
    }

    /// Runs the scenario. Does nothing unless the cluster has what it needs: a group that never takes
    /// over, or three healthy candidates.
    pub fn run(self, world: &mut World<impl Workload>) {
        let mut groups = world.profile.never_promoted_groups().into_iter();
        let group = groups.find(|group| world.wanted_in(*group) > 0);
        world.note(|| format!("scenario: {self:?}"));
        world.in_scenario = true;
        match (self, &Roles::find(world), group) {
            (Self::ControlPlaneOutage, Some(_), _) => control_plane_outage::run(world),
            (Self::ApprovedDataLoss, Some(roles), _) => approved_data_loss::run(world, roles),
            (Self::RestoredView, Some(roles), _) => restored_view::run(world, roles),
            (Self::ForceDeletedPrimary, Some(roles), _) => force_deleted_primary::run(world, roles),
            (Self::OverwrittenEndpoint, Some(_), _) => overwritten_endpoint::run(world),
            (Self::LostWrites, Some(roles), _) => lost_writes::run(world, roles),
            (Self::PrimaryRollback, Some(roles), _) => primary_rollback::run(world, roles, false),
            (Self::RollbackBelowStatus, Some(roles), _) => {
                primary_rollback::run(world, roles, true);
            }
            (Self::GroupPartition, _, Some(group)) => group_partition::run(world, group),
            (Self::HomeZoneFailure, _, Some(group)) => home_zone_failure::run(world, group),
            (Self::PullerFailure, _, Some(group)) => puller_failure::run(world, group),
            _ => {
                world.in_scenario = false;
                return world.note(|| "the cluster does not fit the scenario".into());
            }
        }
        world.clear_faults();
        world.withdraw_blocking_requests();
        world.clients.deposed_primary = None;
        world.resume_clients();
        world.in_scenario = false;
    }
}

/// The candidates, by role.
struct Roles {
    primary: ProcRef,
    standby: ProcRef,
    /// The read replicas; never empty.
    others: Vec<ProcRef>,
}

impl Roles {
    /// Returns `None` unless the cluster is healthy and idle, with one standby and a replica.
    fn find(world: &World<impl Workload>) -> Option<Self> {
        let pods = world.api.objects.pods.keys();
        let pods = pods.filter(|name| !world.profile.is_never_promoted(name));
        let quiet = world.phase() == Some(Phase::Healthy)
            && world.candidates().count() == world.wanted()
            && pods.count() == world.wanted()
            && world
                .api
                .objects
                .pods
                .values()
                .all(|pod| pod.deleting.is_none());
        let primary = world.primary()?;
        let standby = world.standby()?;
        let running = world.candidates().map(|(proc, _)| proc);
        let others: Vec<ProcRef> = running
            .filter(|proc| *proc != primary && *proc != standby)
            .collect();
        (quiet && world.profile.standbys == 1 && !others.is_empty()).then_some(Self {
            primary,
            standby,
            others,
        })
    }
}

/// Runs the world until `done` holds, for at most `limit`. Returns whether it holds.
fn until<W: Workload>(world: &mut World<W>, limit: Time, done: impl Fn(&World<W>) -> bool) -> bool {
    let end = world.now + limit;
    while world.now < end {
        if done(world) {
            return true;
        }
        world.run_until(world.now + POLL_INTERVAL);
    }
    done(world)
}

impl<W: Workload> World<W> {
    /// Sends SIGSTOP or SIGCONT to a process.
    fn set_paused(&mut self, proc: ProcRef, stopped: bool) {
        let now = self.now;
        if let Some(process) = self.proc_mut(proc) {
            process.paused_until = if stopped { Time::MAX } else { now };
        }
        if stopped {
            self.report.fault(FaultKind::LongPause);
        } else {
            self.requeue_deferred();
        }
    }

    /// Restarts the clients if they were stopped.
    fn resume_clients(&mut self) {
        if !std::mem::take(&mut self.clients.stopped) {
            return;
        }
        for client in 0..self.profile.clients {
            self.schedule(MS, Event::Client(client));
        }
    }
}
