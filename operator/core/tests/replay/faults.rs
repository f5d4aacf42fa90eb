//! Interleavings of faults, requests, reconciles and writes on three nodes. Every recorded view is
//! valid, no primary is missing an acknowledged write, and the cluster heals once the faults end.

use std::collections::HashSet;

use proptest::prelude::*;

use standby_api::Durability;
use standby_api::reasons::Phase;

use crate::simulation::Sim;

const NODES: u32 = 3;
/// The steps within which a cluster must be healthy after its faults end. That covers restarting
/// pods, recording and adopting views, and the planner's short timeouts.
const HEAL_STEPS_MAX: usize = 20;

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

fn name(serial: u32) -> String {
    format!("db-{serial}")
}

/// Three running nodes without a view.
fn start(may_go_alone: bool) -> Sim {
    let mut sim = Sim::create(NODES.cast_signed(), NODES);
    if may_go_alone {
        sim.edit().durability = Durability::Available;
    }
    sim.replicas_lag = true;
    sim.step();
    assert_eq!((sim.volumes.len(), sim.recorded()), (3, None));
    sim
}

fn apply(sim: &mut Sim, event: Event) {
    sim.note(&format!("{event:?}"));
    match event {
        Event::Crash(serial) => {
            sim.crash(&name(serial));
            sim.set_exit_unreported(&name(serial), true);
        }
        Event::ReportExit(serial) => sim.set_exit_unreported(&name(serial), false),
        Event::Restart(serial) => sim.try_start(&name(serial)),
        Event::RollBack(serial) => {
            if sim.process(&name(serial)).is_none() && sim.id(&name(serial)).is_some() {
                sim.roll_back(&name(serial));
            }
        }
        Event::Partition(serial) => _ = sim.partitioned.insert(name(serial)),
        Event::Reconnect(serial) => _ = sim.partitioned.remove(&name(serial)),
        Event::DeletePod(serial) => sim.delete_pod(&name(serial)),
        Event::Switchover(serial) => sim.request_in_epoch("switchover", &name(serial)),
        Event::Fence(serial) => sim.request("fence", &name(serial)),
        Event::Unfence => sim.request("fence", ""),
        Event::Prefer(serial) => sim.edit().failover.preference.nodes = vec![name(serial)],
        Event::Pause(paused) => sim.request("paused", &paused.to_string()),
        Event::Write => _ = sim.write(),
        Event::Reconcile => sim.reconcile(),
        Event::RunKubelets => sim.run_kubelets(),
        Event::NewOperator => sim.restart_operator(),
    }
}

/// Ends all faults, fences and pauses, and checks that the cluster becomes healthy.
fn assert_heals(mut sim: Sim) {
    sim.partitioned.clear();
    for event in [Event::Unfence, Event::Pause(false), Event::RunKubelets] {
        apply(&mut sim, event);
    }
    let healed = (0..HEAL_STEPS_MAX).any(|_| {
        sim.step();
        sim.phase() == Phase::Healthy
    });
    assert!(healed, "the cluster never heals:\n{}", sim.text);
}

/// Identifies the state of the cluster, without the operator's memory, the status and the transcript.
fn key(sim: &Sim) -> String {
    let state = (sim.recorded(), &sim.pods, &sim.volumes, &sim.partitioned);
    format!("{state:?} {:?}", sim.resource.metadata.annotations)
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

const CASES: u32 = if cfg!(feature = "system-tests") {
    400
} else {
    20
};

proptest! {
    #![proptest_config(ProptestConfig::with_cases(CASES))]

    #[test]
    fn random_faults_lose_no_write_and_heal(
        may_go_alone: bool,
        events in prop::collection::vec(event(), 0..80),
    ) {
        let mut sim = start(may_go_alone);
        for event in events {
            apply(&mut sim, event);
        }
        assert_heals(sim);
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
    let mut healthy = start(false);
    healthy.settle_in(Phase::Healthy);
    healthy.clear_transcript();
    let mut visited = HashSet::from([key(&healthy)]);
    let mut frontier = vec![healthy];
    let (depth, states_min) = if cfg!(feature = "system-tests") {
        (4, 1_000)
    } else {
        (2, 50)
    };
    for _ in 0..depth {
        let mut next_frontier = Vec::new();
        for sim in frontier {
            for event in all_events() {
                let mut next = sim.clone();
                apply(&mut next, event);
                if visited.insert(key(&next)) {
                    assert_heals(next.clone());
                    next_frontier.push(next);
                }
            }
        }
        frontier = next_frontier;
    }
    let states = visited.len();
    assert!(states > states_min, "only {states} states were visited");
}
