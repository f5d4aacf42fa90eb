//! Observation fixtures: a cluster of three that is healthy unless a test changes it.

use std::collections::BTreeMap;

use jiff::Timestamp;
use standby_core::{ClusterId, Epoch, Index, Micros, NodeId, Position, View};

use standby_core::detect::{Loss, Thresholds};
use standby_operator_core::model::{
    Action, BalanceFacts, ClusterFacts, Container, DesiredResources, FeedReport, HostFacts,
    LinkState, NodeFacts, NodeReport, NodeRole, Observation, Peer, PodFacts, Pressure, PrimaryLink,
    PvcFacts, Recorded, ScrubFinding, ScrubReport, StartFacts, StorageReport, Stream,
};
use standby_operator_core::plan::{Plan, plan};
use standby_operator_core::spec::policy::Policy;
use standby_operator_core::spec::requests::Requests;
use standby_operator_core::spec::sites::Sites;
use standby_operator_core::spec::validate::TrialState;
use standby_operator_core::tracker::Tracker;

/// The hash of the fixture's pod spec.
pub const TEMPLATE: &str = "1-aa";

pub fn id(serial: u32) -> NodeId {
    NodeId::new(format!("db-{serial}"), format!("{serial:016x}"))
}

pub fn cluster_id() -> ClusterId {
    ClusterId("c0ffee".into())
}

pub fn cluster_facts() -> ClusterFacts {
    ClusterFacts {
        name: "db".into(),
        namespace: "shop".into(),
        id: cluster_id(),
        generation: 1,
        wanted: vec!["db-1".into(), "db-2".into(), "db-3".into()],
        balance: BalanceFacts::default(),
        refused_pod: None,
        deleting: false,
        retain_volumes: false,
        protected: false,
        may_go_alone: false,
        automatic: true,
        synchronous_standbys: 1,
        replace_slow_nodes: true,
        thresholds: Thresholds::default(),
        replace_after: Micros::from_millis(60_000),
        stuck_write_timeout: Micros::from_millis(3_000),
        requests: Requests::default(),
        policy: Policy::default(),
        hibernated: false,
        had_view: false,
        is_archived: false,
        start: StartFacts::default(),
        relay: None,
        groups: Vec::new(),
        sites: Sites::default(),
        desired: DesiredResources {
            built_from: TEMPLATE.into(),
            ..DesiredResources::default()
        },
    }
}

pub fn pod(serial: u32) -> PodFacts {
    PodFacts {
        uid: format!("pod-{serial}"),
        ip: Some(format!("10.0.0.{serial}")),
        host: Some(format!("host-{serial}")),
        zone: Some(format!("zone-{serial}")),
        container: Container {
            running: Some(format!("c-{serial}")),
            ..Container::default()
        },
        ready: true,
        built_from: Some(TEMPLATE.into()),
        ..PodFacts::default()
    }
}

pub fn pvc(serial: u32) -> PvcFacts {
    PvcFacts {
        uid: format!("pvc-{serial}"),
        topology_known: true,
        schedulable_elsewhere: true,
        owned: true,
        ..PvcFacts::default()
    }
}

pub fn report(serial: u32, view: Option<&View>) -> NodeReport {
    NodeReport {
        at: Micros(0),
        pod_uid: format!("pod-{serial}"),
        node: id(serial),
        cluster_id: cluster_id(),
        run: "run-1".into(),
        role: NodeRole::Unassigned,
        view: view.cloned(),
        last: Position::new(view.map_or(Epoch(1), |view| view.epoch), Index(10)),
        durable: Index(10),
        commit: Index(10),
        applied: Index(10),
        serving: false,
        drained: false,
        wants_switchover: false,
        peers: Vec::new(),
        link: None,
        stall: None,
        applying: Micros(0),
        sync_latency: None,
        pressure: Pressure::default(),
        syncing: Micros(0),
        refusal: String::new(),
        refuses_view: false,
        log_unconfirmed: false,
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
    }
}

pub fn peer(serial: u32) -> Peer {
    Peer {
        node: id(serial),
        connected: true,
        durable: Index(10),
        silent: Micros(0),
        phi: 0.0,
        awaited: false,
        complete: false,
        in_snapshot: false,
        lag_bytes: 0,
        latency: None,
    }
}

/// The scrub report of a node with one damaged table.
pub fn damaged(damage_id: &str) -> ScrubReport {
    ScrubReport {
        findings: vec![ScrubFinding {
            file: "tables/7".into(),
            problem: "bad checksum".into(),
        }],
        damage_id: damage_id.into(),
        ..ScrubReport::default()
    }
}

pub fn up() -> PrimaryLink {
    PrimaryLink {
        state: LinkState::Up,
        ..PrimaryLink::default()
    }
}

/// Epoch 2: `db-1` is primary and `db-2` is its standby.
pub fn healthy_view() -> View {
    View::first(cluster_id(), id(1)).with_synchronous([id(2)].into())
}

pub fn observed(view: Option<View>) -> Observation {
    let mut nodes = BTreeMap::new();
    for serial in 1..=3 {
        let mut report = report(serial, view.as_ref());
        match &view {
            Some(view) if view.primary == id(serial) => {
                report.role = NodeRole::Primary;
                report.serving = view.can_acknowledge();
                report.peers = (1..=3)
                    .filter(|other| *other != serial)
                    .map(|other| Peer {
                        awaited: view.synchronous.contains(&id(other)),
                        complete: view.synchronous.contains(&id(other)),
                        ..peer(other)
                    })
                    .collect();
            }
            Some(_) => {
                report.role = NodeRole::Follower;
                report.link = Some(up());
            }
            None => {}
        }
        let role = view.as_ref().map(|view| {
            if view.primary == id(serial) {
                "primary"
            } else if view.synchronous.contains(&id(serial)) {
                "synchronous"
            } else {
                "replica"
            }
        });
        nodes.insert(
            format!("db-{serial}"),
            NodeFacts {
                held: None,
                pod: Some(PodFacts {
                    role_label: role.map(Into::into),
                    ..pod(serial)
                }),
                pvc: Some(pvc(serial)),
                pvc_created_for_cluster: true,
                never_promoted: false,
                host: HostFacts::Ready,
                stream: Stream::Alive,
                report: Some(report),
            },
        );
    }
    let recorded = view.map_or(Recorded::Absent, Recorded::View);
    Observation {
        cluster: cluster_facts(),
        wall: Timestamp::UNIX_EPOCH,
        losses: Vec::new(),
        recorded_level: 0,
        replicas: BTreeMap::new(),
        recorded,
        nodes,
    }
}

/// `db-1` restarted in the recorded epoch, with a log that ends at entry 5.
pub fn restarted_with_short_log() -> Observation {
    let mut observation = observed(Some(healthy_view()));
    let report = observation.report_of(1);
    report.role = NodeRole::Restarted;
    report.run = "run-2".into();
    report.serving = false;
    report.peers.clear();
    report.last.index = Index(5);
    (report.durable, report.commit, report.applied) = (Index(5), Index(3), Index(3));
    observation
}

/// Like [`observed`], for a ZEO cluster.
pub fn observed_zeo(view: Option<View>) -> Observation {
    let mut observation = observed(view);
    observation.cluster.desired.interface = standby_api::Interface::Zeo;
    observation
}

pub fn deletes_pods(plan: &Plan) -> bool {
    let mut actions = plan.actions.iter();
    actions.any(|planned| matches!(planned.action, Action::DeletePod { .. }))
}

/// Shortcuts for changing and planning on a fixture.
pub trait ObservationExt {
    /// The plan of an operator with an empty tracker.
    fn first_plan(&self, now: Micros) -> Plan;
    /// Replaces all request annotations with this one.
    fn annotate(&mut self, annotation: &str, value: &str);
    fn node_of(&mut self, serial: u32) -> &mut NodeFacts;
    fn report_of(&mut self, serial: u32) -> &mut NodeReport;
    fn pod_of(&mut self, serial: u32) -> &mut PodFacts;
    fn pvc_of(&mut self, serial: u32) -> &mut PvcFacts;
    fn lose(&mut self, serial: u32);
    /// Makes a node exit with `message` at every start, before it reports.
    fn fail_to_start(&mut self, serial: u32, message: &str);
    /// Makes a node refuse the primary, because it knows of commits that the primary is missing
    /// (V11).
    fn refuse_primary(&mut self, serial: u32);
    fn set_link(&mut self, serial: u32, state: LinkState);
}

impl ObservationExt for Observation {
    fn first_plan(&self, now: Micros) -> Plan {
        let mut tracker = Tracker::default();
        tracker.observe(self, now);
        plan(self, &mut tracker, now)
    }

    fn annotate(&mut self, annotation: &str, value: &str) {
        self.cluster.requests = Requests::read(&[(annotation.to_owned(), value.to_owned())].into());
    }

    fn node_of(&mut self, serial: u32) -> &mut NodeFacts {
        self.nodes
            .get_mut(&format!("db-{serial}"))
            .expect("the node exists")
    }

    fn report_of(&mut self, serial: u32) -> &mut NodeReport {
        self.node_of(serial)
            .report
            .as_mut()
            .expect("the node has a report")
    }

    fn pod_of(&mut self, serial: u32) -> &mut PodFacts {
        self.node_of(serial)
            .pod
            .as_mut()
            .expect("the node has a pod")
    }

    fn pvc_of(&mut self, serial: u32) -> &mut PvcFacts {
        let pvc = self.node_of(serial).pvc.as_mut();
        pvc.expect("the node has a PVC")
    }

    fn lose(&mut self, serial: u32) {
        self.node_of(serial).stream = Stream::Lost(Loss::Refused);
    }

    fn fail_to_start(&mut self, serial: u32, message: &str) {
        self.lose(serial);
        self.node_of(serial).report = None;
        self.pod_of(serial).waiting_reason = "CrashLoopBackOff".into();
        self.pod_of(serial).container = Container {
            exited: true,
            termination_message: message.into(),
            ..Container::default()
        };
    }

    fn refuse_primary(&mut self, serial: u32) {
        let report = self.report_of(serial);
        report.last.epoch = healthy_view().epoch;
        (report.refusal, report.refuses_view) =
            ("the primary's log diverges from this one".into(), true);
    }

    fn set_link(&mut self, serial: u32, state: LinkState) {
        self.report_of(serial).link = Some(PrimaryLink {
            state,
            ..PrimaryLink::default()
        });
    }
}

/// The trial of a new spec, while the pods have [`TEMPLATE`].
pub fn running_trial() -> TrialState {
    TrialState::Running {
        fallback: TEMPLATE.into(),
    }
}
