//! Interleavings of faults, requests, reconciles and writes on three nodes. Every recorded view is
//! valid, no primary is missing an acknowledged write, and the cluster heals once the faults end.

use std::collections::{BTreeMap, HashSet};

use proptest::prelude::*;
use standby_api::names;
use standby_api::reasons::Phase;
use standby_operator_core::spec::requests::Requests;
use standby_operator_core::tracker::Tracker;

use super::Sim;

const NODES: u32 = 3;
/// The steps within which a cluster must be healthy after its faults end. That covers restarting
/// pods, recording and adopting views, and the planner's short timeouts.
const HEAL_STEPS_MAX: usize = 20;
/// The commit index in every simulated report. No log may start out shorter, or the planner would
/// take it for a rolled-back volume.
const REPORTED_COMMIT: u64 = 10;

#[derive(Clone, Copy, Debug)]
enum Event {
    /// The process exits. The kubelet neither reports nor restarts it yet.
    Crash(u32),
    ReportExit(u32),
    Restart(u32),
    /// The volume of a stopped node loses its stored view, but no acknowledged write.
    RollBack(u32),
    /// The operator loses its connection to the node.
    Partition(u32),
    Reconnect(u32),
    /// The pod starts terminating.
    DeletePod(u32),
    /// The administrator requests a switchover to this node in the recorded epoch.
    Switchover(u32),
    /// The administrator fences this node only.
    Fence(u32),
    Unfence,
    /// `spec.failover.preference` names this node.
    Prefer(u32),
    Pause(bool),
    Write,
    Reconcile,
    /// Terminating pods go away and stopped containers start.
    RunKubelets,
    NewOperator,
}

/// A simulated cluster and the request annotations on it.
#[derive(Clone, Debug)]
struct Schedule {
    sim: Sim,
    annotations: BTreeMap<String, String>,
}

fn name(serial: u32) -> String {
    format!("db-{serial}")
}

impl Schedule {
    /// Three running nodes without a view.
    fn new(may_go_alone: bool) -> Self {
        let mut sim = Sim::create(NODES, NODES);
        sim.cluster.may_go_alone = may_go_alone;
        sim.replicas_lag = true;
        sim.step();
        assert_eq!((sim.volumes.len(), &sim.recorded), (3, &None));
        sim.acknowledged = REPORTED_COMMIT;
        for volume in sim.volumes.values_mut() {
            volume.entries = REPORTED_COMMIT;
        }
        Self {
            sim,
            annotations: BTreeMap::new(),
        }
    }

    fn annotate(&mut self, annotation: &str, value: String) {
        self.annotations.insert(annotation.to_owned(), value);
        self.sim.cluster.requests = Requests::read(&self.annotations);
    }

    fn apply(&mut self, event: Event) {
        let sim = &mut self.sim;
        sim.note(&format!("{event:?}"));
        match event {
            Event::Crash(serial) => {
                sim.crash(&name(serial));
                sim.set_exit_unreported(&name(serial), true);
            }
            Event::ReportExit(serial) => sim.set_exit_unreported(&name(serial), false),
            Event::Restart(serial) => _ = sim.try_start(&name(serial)),
            Event::RollBack(serial) => {
                if sim.process(&name(serial)).is_none() && sim.id(&name(serial)).is_some() {
                    sim.roll_back(&name(serial));
                }
            }
            Event::Partition(serial) => _ = sim.partitioned.insert(name(serial)),
            Event::Reconnect(serial) => _ = sim.partitioned.remove(&name(serial)),
            Event::DeletePod(serial) => sim.delete_pod(&name(serial)),
            Event::Switchover(serial) => {
                let epoch = sim.recorded.as_ref().map_or(0, |view| view.epoch.0);
                let request = format!("{}@{epoch}", name(serial));
                self.annotate(names::ANNOTATION_SWITCHOVER, request);
            }
            Event::Fence(serial) => self.annotate(names::ANNOTATION_FENCE, name(serial)),
            Event::Unfence => self.annotate(names::ANNOTATION_FENCE, String::new()),
            Event::Prefer(serial) => sim.cluster.policy.nodes = vec![name(serial)],
            Event::Pause(paused) => self.annotate(names::ANNOTATION_PAUSED, paused.to_string()),
            Event::Write => sim.write(),
            Event::Reconcile => _ = sim.reconcile(),
            Event::RunKubelets => _ = sim.run_kubelets(),
            Event::NewOperator => sim.tracker = Tracker::default(),
        }
    }

    /// Ends all faults, fences and pauses, and checks that the cluster becomes healthy.
    fn assert_heals(mut self) {
        self.sim.partitioned.clear();
        self.apply(Event::Unfence);
        self.apply(Event::Pause(false));
        self.apply(Event::RunKubelets);
        let healed = (0..HEAL_STEPS_MAX).any(|_| self.sim.step().0 == Phase::Healthy);
        assert!(healed, "the cluster never heals:\n{}", self.sim.text);
    }

    /// Identifies the state of the cluster, without the operator's tracker and transcript.
    fn key(&self) -> String {
        let sim = &self.sim;
        let state = (&sim.recorded, &sim.pods, &sim.volumes, &sim.partitioned);
        format!("{state:?} {:?}", self.annotations)
    }
}

fn event() -> impl Strategy<Value = Event> {
    let node = 1..=NODES;
    prop_oneof![
        1 => node.clone().prop_map(Event::Crash),
        1 => node.clone().prop_map(Event::ReportExit),
        1 => node.clone().prop_map(Event::Restart),
        1 => node.clone().prop_map(Event::RollBack),
        1 => node.clone().prop_map(Event::Partition),
        1 => node.clone().prop_map(Event::Reconnect),
        1 => node.clone().prop_map(Event::DeletePod),
        2 => node.clone().prop_map(Event::Switchover),
        1 => node.clone().prop_map(Event::Fence),
        1 => Just(Event::Unfence),
        1 => node.prop_map(Event::Prefer),
        1 => Just(Event::Pause(true)),
        2 => Just(Event::Pause(false)),
        3 => Just(Event::Write),
        6 => Just(Event::Reconcile),
        1 => Just(Event::RunKubelets),
        1 => Just(Event::NewOperator),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 400, ..ProptestConfig::default() })]

    #[test]
    fn random_faults_lose_no_write_and_heal(
        may_go_alone: bool,
        events in prop::collection::vec(event(), 0..80),
    ) {
        let mut schedule = Schedule::new(may_go_alone);
        for event in events {
            schedule.apply(event);
        }
        schedule.assert_heals();
    }
}

/// The events of the exhaustive search, which starts with db-1 as primary and db-2 as standby.
fn all_events() -> Vec<Event> {
    let mut events = vec![
        Event::Reconcile,
        Event::Write,
        Event::Switchover(2),
        Event::Switchover(3),
        Event::Fence(1),
        Event::Unfence,
    ];
    for serial in 1..=NODES {
        events.extend([
            Event::Crash(serial),
            Event::ReportExit(serial),
            Event::Restart(serial),
            Event::RollBack(serial),
            Event::Partition(serial),
            Event::Reconnect(serial),
            Event::DeletePod(serial),
        ]);
    }
    events
}

#[test]
fn every_state_within_four_events_of_a_healthy_cluster_heals() {
    let mut start = Schedule::new(false);
    assert_eq!(start.sim.settle(), Phase::Healthy);
    start.sim.text.clear();
    let mut visited = HashSet::from([start.key()]);
    let mut frontier = vec![start];
    for _ in 0..4 {
        let mut next_frontier = Vec::new();
        for schedule in frontier {
            for event in all_events() {
                let mut next = schedule.clone();
                next.apply(event);
                if visited.insert(next.key()) {
                    next.clone().assert_heals();
                    next_frontier.push(next);
                }
            }
        }
        frontier = next_frontier;
    }
    let states = visited.len();
    assert!(states > 1_000, "only {states} states were visited");
}
