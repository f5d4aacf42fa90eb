//! Operators that run the real planner, each with its own tracker and often stale reports. As in
//! production, a decision is written later, by compare-and-swap.

use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;
use rand::RngExt;
use rand::rngs::StdRng;
use standby_core::detect::{Loss, Thresholds};
use standby_core::replica::{self, RoleKind, Status};
use standby_core::{Micros, View};
use standby_model::views::cluster_id;
use standby_operator_core::model::{
    Action, BalanceFacts, ClusterFacts, Container, DesiredResources, FeedReport, HostFacts,
    LinkState, NodeFacts, NodeReport, NodeRole, Observation, Peer, PodFacts, Precondition,
    Pressure, PrimaryLink, PvcFacts, Recorded, StartFacts, StorageReport, Stream, WriteStall,
    check_record,
};
use standby_operator_core::plan::{Plan, plan};
use standby_operator_core::spec::policy::Policy;
use standby_operator_core::spec::requests::Requests;
use standby_operator_core::spec::sites::Sites;
use standby_operator_core::tracker::Tracker;

use super::world::World;

/// One operator replica.
#[derive(Debug, Default)]
pub struct Operator {
    tracker: Tracker,
    reports: BTreeMap<usize, NodeReport>,
    /// A view that it has decided on but not written yet.
    pub decided: Option<(View, Precondition)>,
}

fn cluster(available: bool) -> ClusterFacts {
    ClusterFacts {
        balance: BalanceFacts::default(),
        refused_pod: None,
        name: "db".into(),
        namespace: "model".into(),
        id: cluster_id(),
        generation: 1,
        wanted: (1..=3).map(|serial| format!("db-{serial}")).collect(),
        deleting: false,
        hibernated: false,
        is_archived: false,
        start: StartFacts::default(),
        relay: None,
        had_view: true,
        groups: Vec::new(),
        sites: Sites::default(),
        desired: DesiredResources::default(),
        retain_volumes: false,
        protected: false,
        may_go_alone: available,
        automatic: true,
        synchronous_standbys: 1,
        replace_slow_nodes: true,
        thresholds: Thresholds::default(),
        replace_after: Micros::from_millis(60_000),
        stuck_write_timeout: Micros::from_millis(300),
        requests: Requests::default(),
        policy: Policy::default(),
    }
}

fn convert_peer(peer: &replica::PeerStatus) -> Peer {
    Peer {
        node: peer.node.clone(),
        connected: peer.session.is_some(),
        durable: peer.durable,
        silent: peer.silent,
        phi: 0.0,
        awaited: peer.awaited,
        complete: peer.complete,
        in_snapshot: peer.in_snapshot,
        lag_bytes: 0,
        latency: None,
    }
}

/// Converts a replica's status to the report that operators receive.
fn report(world: &World, at: usize, status: Status) -> NodeReport {
    let instance = &world.instances[at];
    let run = instance.process.as_ref().map_or(0, |process| process.run);
    let refusal = status.refusal.map(|refusal| refusal.to_string());
    NodeReport {
        at: world.now,
        pod_uid: format!("pod-{at}"),
        node: instance.node.clone(),
        cluster_id: cluster_id(),
        run: format!("run-{run}"),
        role: match status.role {
            RoleKind::Unassigned => NodeRole::Unassigned,
            RoleKind::Follower => NodeRole::Follower,
            RoleKind::Primary => NodeRole::Primary,
            RoleKind::Restarted => NodeRole::Restarted,
            RoleKind::SteppedDown => NodeRole::SteppedDown,
        },
        peers: status.peers.iter().map(convert_peer).collect(),
        last: status.last,
        durable: status.durable,
        commit: status.commit,
        applied: status.commit,
        serving: status.serving,
        drained: status.drained,
        wants_switchover: false,
        link: status.primary_link.as_ref().map(|link| PrimaryLink {
            state: match link.state {
                replica::LinkState::Up => LinkState::Up,
                replica::LinkState::Silent => LinkState::Silent,
                replica::LinkState::Refused => LinkState::Refused,
                replica::LinkState::NotPrimary => LinkState::NotPrimary,
            },
            silent: link.silent,
            phi: if link.lost { 100.0 } else { 0.0 },
            commits_stuck: link.stuck,
        }),
        stall: status.write_stall.map(|stall| WriteStall {
            waiting: stall.waiting,
            local_disk: stall.local_disk,
            nodes: stall.nodes,
        }),
        refusal: refusal.unwrap_or_default(),
        view: status.view,
        refuses_view: false,
        log_unconfirmed: status.log_unconfirmed,
        last_write_ms: None,
        wants_switchover_to: None,
        disk_total_bytes: 1 << 30,
        disk_free_bytes: 1 << 29,
        disk_full: false,
        quota_reached: false,
        memory_full: None,
        storage: StorageReport::default(),
        received_bytes: 0,
        level_max: 0,
        level: 0,
        has_holes: false,
        forwards: false,
        refused_command: None,
        feed: FeedReport::default(),
        applying: Micros(0),
        sync_latency: None,
        pressure: Pressure::default(),
        syncing: Micros(0),
    }
}

impl Operator {
    /// Observes a random subset of the nodes, or every node if `all` is set.
    fn observe(
        &mut self,
        world: &World,
        recorded: Option<&View>,
        all: bool,
        rng: &mut StdRng,
    ) -> Observation {
        let mut nodes = BTreeMap::new();
        for (at, instance) in world.instances.iter().enumerate() {
            let status = world.status(at);
            let exited = status.is_none();
            let reached = all || rng.random_bool(0.6);
            if let Some(status) = status.filter(|_| reached) {
                self.reports.insert(at, report(world, at, status));
            }
            // A stale report may still count as live, and an unreachable node may count as lost
            // immediately.
            let lost = exited || (!reached && rng.random_bool(0.5));
            let run = instance
                .process
                .as_ref()
                .map(|process| format!("c-{}", process.run));
            let facts = NodeFacts {
                held: None,
                pod: Some(PodFacts {
                    uid: format!("pod-{at}"),
                    ip: Some(format!("10.0.0.{at}")),
                    host: Some(format!("host-{at}")),
                    container: Container {
                        running: run,
                        exited: exited && rng.random_bool(0.7),
                        ..Container::default()
                    },
                    ..PodFacts::default()
                }),
                pvc: Some(PvcFacts {
                    uid: format!("pvc-{}", instance.node.volume),
                    owned: true,
                    ..PvcFacts::default()
                }),
                pvc_created_for_cluster: true,
                never_promoted: false,
                host: HostFacts::Ready,
                stream: if lost {
                    Stream::Lost(Loss::Refused)
                } else {
                    Stream::Alive
                },
                report: self.reports.get(&at).cloned(),
            };
            nodes.insert(instance.node.name.clone(), facts);
        }
        Observation {
            cluster: cluster(rng.random_bool(0.3)),
            wall: Timestamp::UNIX_EPOCH,
            recorded: recorded.cloned().map_or(Recorded::Absent, Recorded::View),
            losses: Vec::new(),
            recorded_level: 0,
            replicas: BTreeMap::new(),
            nodes,
        }
    }

    /// Observes, plans, and keeps any decided view for [`Self::write`]. Returns the plan and, if it
    /// pushes the recorded view, the pending standbys.
    pub fn reconcile(
        &mut self,
        world: &World,
        recorded: Option<&View>,
        all: bool,
        rng: &mut StdRng,
    ) -> (Plan, Option<BTreeSet<standby_core::NodeId>>) {
        if rng.random_bool(0.05) {
            // Another operator replica takes over.
            *self = Self::default();
        }
        let observation = self.observe(world, recorded, all, rng);
        self.tracker.observe(&observation, world.now);
        let plan = plan(&observation, &mut self.tracker, world.now);
        let mut pending_standbys = None;
        for planned in &plan.actions {
            match &planned.action {
                Action::RecordView { next, precondition } => {
                    self.decided = Some((next.clone(), precondition.clone()));
                    break;
                }
                Action::PushView { await_nodes, .. } => {
                    pending_standbys = Some(await_nodes.clone());
                }
                _ => {}
            }
        }
        (plan, pending_standbys)
    }

    /// Returns the decided view, if the view that the decision was based on is still recorded.
    pub fn write(&mut self, recorded: Option<&View>) -> Option<View> {
        let (next, precondition) = self.decided.take()?;
        let as_planned = match &precondition {
            Precondition::NoView => recorded.is_none(),
            Precondition::View(view) => recorded == Some(view),
            Precondition::Recovery {
                recorded: planned, ..
            } => recorded == planned.as_ref(),
            Precondition::DataLoss { .. }
            | Precondition::Closing { .. }
            | Precondition::Site(_) => false,
        };
        let allowed = as_planned && check_record(&precondition, &next).is_ok();
        allowed.then_some(next)
    }

    /// Forgets the report of a node whose volume was replaced.
    pub fn forget(&mut self, at: usize) {
        self.reports.remove(&at);
    }
}
