//! Random sequences of lifecycle operations and faults, which reach each cause for which the operator
//! deletes a PVC by itself. At most one node is disrupted at a time, no deletion
//! loses data, and the cluster converges to its spec if a complete copy is intact.

use std::ops::Range;

use proptest::prelude::*;
use proptest::strategy::ValueTree;
use proptest::test_runner::{RngSeed, TestRunner};

use standby_api::FailoverMode;
use standby_api::reasons::Phase;
use standby_core::Micros;

use crate::simulation::{Host, Sim};

const NODES: &[&str] = &["db-1", "db-2", "db-3", "db-4", "db-eu-1", "db-eu-2"];
/// Pods never start on a volume of the class `bad`, and `missing` does not exist.
const CLASSES: &[&str] = &["fast", "slow", "bad", "missing"];
const BAD_SPECS: &[&str] = &["bad", "refused"];
const HOSTS: u32 = 9;

/// For each step that deletes PVCs, the start of the node's name and a part of the reason.
const CAUSES: &[(&str, &str)] = &[
    ("db-", "above spec.instances"),
    ("db-", "its volume is lost, and other nodes"),
    ("db-", "which is gone;"),
    ("db-", "it refuses"),
    ("db-", "its source is verified"),
    ("db-", "it moves to storage class"),
    ("db-", "it has no volume"),
    ("db-eu-", "not in spec.replicaGroups"),
    ("db-eu-", "its volume is lost"),
    ("db-eu-", "which is gone"),
    ("db-eu-", "it refuses"),
    ("db-eu-", "its source is verified"),
    ("db-eu-", "it moves to storage class"),
];

type Node = &'static str;

#[derive(Clone, Debug)]
struct Start {
    instances: i32,
    members: i32,
    two_standbys: bool,
    local_volumes: bool,
}

#[derive(Clone, Debug)]
enum Event {
    Template(u8),
    Broken(u8),
    /// A spec whose pods never start, or that the API server refuses.
    BadSpec(&'static str),
    Scale(i32),
    ScaleGroup(i32),
    Class(&'static str),
    Manual(bool),
    DeletePod(Node),
    DeletePvc(Node),
    Crash(Node),
    Cordon(u32),
    /// The host is uncordoned, or comes back.
    HostReady(u32),
    HostDown(Node),
    /// The node's host is deleted, and a new one is added.
    HostGone(Node),
    Partition(Node),
    Reconnect,
    LoseVolume(Node),
    RefuseVolume(Node),
    /// These nodes' volumes are damaged. The flag says whether the first node notices at once.
    Damage(Vec<Node>, bool),
    /// The node's periodic scrub ends.
    Scrub(Node),
    ScrubAll(u8),
    Restart(Node),
    Hibernate(bool),
    Window(bool),
    NewOperator,
    /// Time passes beyond `failover.replaceAfterMs`.
    Wait,
    Steps(u8),
}

fn start() -> impl Strategy<Value = Start> {
    let choices = (2..=4, 0..=2, any::<bool>(), any::<bool>());
    choices.prop_map(|(instances, members, two_standbys, local_volumes)| Start {
        instances,
        members,
        two_standbys: two_standbys && instances > 2,
        local_volumes,
    })
}

fn event() -> impl Strategy<Value = Event> {
    let node = || prop::sample::select(NODES);
    let damage = |count| {
        let nodes = prop::sample::subsequence(NODES, count).prop_shuffle();
        (nodes, prop::bool::weighted(0.7)).prop_map(|(nodes, found)| Event::Damage(nodes, found))
    };
    let rarely = || prop::bool::weighted(0.3);
    prop_oneof![
        2 => (0..3_u8).prop_map(Event::Template),
        1 => (0..3_u8).prop_map(Event::Broken),
        2 => prop::sample::select(BAD_SPECS).prop_map(Event::BadSpec),
        2 => (2..=4_i32).prop_map(Event::Scale),
        2 => (0..=2_i32).prop_map(Event::ScaleGroup),
        2 => prop::sample::select(CLASSES).prop_map(Event::Class),
        1 => rarely().prop_map(Event::Manual),
        1 => node().prop_map(Event::DeletePod),
        2 => node().prop_map(Event::DeletePvc),
        1 => node().prop_map(Event::Crash),
        1 => (1..=HOSTS).prop_map(Event::Cordon),
        2 => (1..=HOSTS).prop_map(Event::HostReady),
        1 => node().prop_map(Event::HostDown),
        1 => node().prop_map(Event::HostGone),
        1 => node().prop_map(Event::Partition),
        2 => Just(Event::Reconnect),
        1 => node().prop_map(Event::LoseVolume),
        1 => node().prop_map(Event::RefuseVolume),
        2 => damage(1..=2),
        1 => damage(4..=NODES.len()),
        1 => node().prop_map(Event::Scrub),
        1 => any::<u8>().prop_map(Event::ScrubAll),
        1 => node().prop_map(Event::Restart),
        1 => rarely().prop_map(Event::Hibernate),
        1 => rarely().prop_map(|closed| Event::Window(!closed)),
        1 => Just(Event::NewOperator),
        2 => Just(Event::Wait),
        18 => (1..12_u8).prop_map(Event::Steps),
    ]
}

impl Sim {
    fn starting_with(start: &Start) -> Self {
        let mut sim = Self::create(start.instances, HOSTS);
        sim.local_volumes = start.local_volumes;
        sim.edit().synchronous_standbys = if start.two_standbys { 2 } else { 1 };
        sim.broken.insert("bad".into());
        sim.refused.insert("refused".into());
        sim.set_group(start.members);
        sim.settle_in(Phase::Healthy);
        sim.text.clear();
        sim
    }

    /// Changes a host, unless it has been deleted.
    fn change_host(&mut self, host: Option<String>, state: fn(Micros) -> Host) {
        if let Some(host) = host.filter(|host| !matches!(self.hosts[host], Host::Gone(_))) {
            self.set_host(&host, state);
        }
    }

    fn apply_event(&mut self, event: &Event) {
        self.note(&format!("{event:?}"));
        let host_of = |name: &str| self.pods.get(name).and_then(|pod| pod.host.clone());
        match *event {
            Event::Template(image) => self.set_image(&format!("template-{image}")),
            Event::Broken(image) => {
                self.broken = [format!("template-{image}"), "bad".into()].into();
            }
            Event::BadSpec(image) => self.set_image(image),
            // The API requires a node for each standby.
            Event::Scale(instances) => {
                self.scale(instances.max(self.resource.spec.synchronous_standbys + 1));
            }
            Event::ScaleGroup(instances) => self.set_group(instances),
            Event::Class(class) => self.set_class(Some(class)),
            Event::Manual(true) => self.edit().failover.mode = FailoverMode::Manual,
            Event::Manual(false) => self.edit().failover.mode = FailoverMode::Automatic,
            Event::DeletePod(name) => self.delete_pod(name),
            Event::DeletePvc(name) => self.delete_pvc(name),
            Event::Crash(name) => self.crash(name),
            Event::Cordon(n) => self.change_host(Some(format!("host-{n}")), |_| Host::Cordoned),
            Event::HostReady(n) => self.change_host(Some(format!("host-{n}")), |_| Host::Ready),
            Event::HostDown(name) => self.change_host(host_of(name), Host::Down),
            Event::HostGone(name) => {
                self.change_host(host_of(name), Host::Gone);
                self.set_host(&format!("host-{}", self.hosts.len() + 1), |_| Host::Ready);
            }
            Event::Partition(name) => _ = self.partitioned.insert(name.to_owned()),
            Event::Reconnect => self.partitioned.clear(),
            Event::LoseVolume(name) => self.lose_volume(name),
            Event::RefuseVolume(name) => {
                self.crash(name);
                if self.volume(name).is_some() {
                    self.volume_mut(name).refused = true;
                }
            }
            Event::Damage(ref names, found) => {
                for name in names {
                    self.damage(name);
                }
                if found {
                    self.apply_event(&Event::Scrub(names[0]));
                }
            }
            Event::Scrub(name) if self.process(name).is_some() => self.verify(name),
            Event::ScrubAll(token) => self.request("scrub", &token.to_string()),
            Event::Restart(name) if self.pods.contains_key(name) => self.request_restart(&[name]),
            Event::Scrub(_) | Event::Restart(_) => {}
            Event::Hibernate(hibernated) => self.edit().hibernated = hibernated,
            Event::Window(open) => self.set_window(open),
            Event::NewOperator => self.restart_operator(),
            Event::Wait => self.advance(61_000),
            Event::Steps(times) => (0..times).for_each(|_| _ = self.step()),
        }
    }

    /// Ends every disruption that can end, and returns whether the cluster converges.
    fn end_disruptions(&mut self) -> bool {
        self.note("the disruptions end");
        self.broken.clear();
        self.refused.clear();
        self.set_image("final");
        self.partitioned.clear();
        self.set_class(Some("fast"));
        self.edit().hibernated = false;
        self.edit().failover.mode = FailoverMode::Automatic;
        self.request("scrub", "last");
        self.set_window(true);
        for host in self.hosts.clone().into_keys() {
            self.change_host(Some(host), |_| Host::Ready);
        }
        // A class change with two standbys needs four nodes. Nodes that are damaged or losing their
        // volumes can wait for each other until the administrator follows the runbook.
        [4, 4, 7, 7, 7, 7].into_iter().any(|instances| {
            self.scale(instances);
            if instances > 4 {
                self.move_damaged_primary();
            }
            let converged = self.settle() == Phase::Healthy && self.matches_spec();
            self.advance(301_000);
            converged
        })
    }

    fn move_damaged_primary(&mut self) {
        let primary = self.disk(&self.primary());
        if primary.is_some_and(|disk| disk.found_at.is_some()) {
            self.request_in_epoch("switchover", "any");
        }
    }

    fn matches_spec(&self) -> bool {
        let spec = &self.resource.spec;
        let wanted = self.specified_nodes();
        let is_current = |name: &String| {
            self.disk(name).is_some_and(|disk| !disk.refused)
                && Some(&self.pods[name].image) == spec.image.as_ref()
                && self.pvcs[name].class == spec.storage.storage_class_name
                && !self.pvcs[name].deleting
                && !self.pvcs[name].lost
        };
        self.pods.keys().eq(&wanted)
            && self.pvcs.keys().eq(&wanted)
            && wanted.iter().all(is_current)
            && self.is_intact()
    }

    /// Whether a complete node has an intact volume on which a pod can start.
    fn has_intact_complete_node(&self) -> bool {
        let view = self.recorded().expect("a view is recorded");
        view.complete.iter().any(|node| {
            let volume = self.readable_volume(&node.name);
            self.id(&node.name).as_ref() == Some(node)
                && volume.is_some_and(|volume| volume.damaged_at.is_none())
                && !self.pvcs[&node.name].deleting
                && !self.pvcs[&node.name].lost
        })
    }
}

/// Runs the sequence of one seed. Returns the deletions, and whether the cluster converged.
fn run_seed(seed: u64) -> (Vec<String>, bool) {
    let mut runner = TestRunner::new(ProptestConfig {
        rng_seed: RngSeed::Fixed(seed),
        ..ProptestConfig::default()
    });
    let sequences = (start(), prop::collection::vec(event(), 0..40));
    let (start, events) = sequences.new_tree(&mut runner).expect("a value").current();
    let mut sim = Sim::starting_with(&start);
    sim.note(&format!("seed {seed}: {start:?}"));
    for event in &events {
        sim.apply_event(event);
    }
    let converged = sim.end_disruptions();
    assert!(
        converged || !sim.has_intact_complete_node(),
        "the cluster never matches its spec:\n{}",
        sim.text
    );
    (sim.pvc_deletions, converged)
}

fn run_seeds(seeds: Range<u64>) {
    let mut deletions = Vec::new();
    let mut converged = 0;
    let mut failed = Vec::new();
    for seed in seeds.clone() {
        match std::panic::catch_unwind(|| run_seed(seed)) {
            Ok((more, has_converged)) => {
                deletions.extend(more);
                converged += usize::from(has_converged);
            }
            Err(_) => failed.push(seed),
        }
    }
    assert!(failed.is_empty(), "these seeds fail: {failed:?}");
    assert!(
        converged > seeds.count() / 3,
        "{converged} clusters survive"
    );
    for (node, why) in CAUSES {
        let matches = |deletion: &String| deletion.starts_with(node) && deletion.contains(why);
        assert!(deletions.iter().any(matches), "never reached: {node} {why}");
    }
}

#[test]
fn any_sequence_keeps_the_data_disrupts_one_node_at_a_time_and_converges() {
    if cfg!(feature = "system-tests") {
        run_seeds(0..400);
    } else {
        // Too few to reach every cause of a deletion, which `run_seeds` requires.
        for seed in 0..10 {
            run_seed(seed);
        }
    }
}

/// The mistake is never corrected, and pods come and go meanwhile.
#[test]
fn no_bad_spec_stops_writes_for_good() {
    let node = || prop::sample::select(&NODES[..3]);
    let event = prop_oneof![
        1 => (0..3_u8).prop_map(Event::Template),
        3 => prop::sample::select(BAD_SPECS).prop_map(Event::BadSpec),
        3 => node().prop_map(Event::DeletePod),
        1 => node().prop_map(Event::Crash),
        1 => node().prop_map(Event::Restart),
        1 => any::<bool>().prop_map(Event::Hibernate),
        1 => any::<bool>().prop_map(Event::Window),
        1 => Just(Event::NewOperator),
        1 => Just(Event::Wait),
        8 => (1..8_u8).prop_map(Event::Steps),
    ];
    let sequences = (1..=3_i32, prop::collection::vec(event, 0..25));
    let mut runner = TestRunner::deterministic();
    let cases = if cfg!(feature = "system-tests") {
        100
    } else {
        10
    };
    for _ in 0..cases {
        let (instances, events) = sequences.new_tree(&mut runner).expect("a value").current();
        let mut sim = Sim::new(instances);
        sim.broken.insert("bad".into());
        sim.refused.insert("refused".into());
        for event in &events {
            sim.apply_event(event);
        }
        sim.edit().hibernated = false;
        for _ in 0..3 {
            sim.settle();
            sim.advance(61_000);
        }
        assert!(sim.takes_writes(), "writes have stopped:\n{}", sim.text);
    }
}

#[test]
#[ignore = "long: run by cargo xtask test --full"]
fn many_more_sequences_keep_the_data() {
    run_seeds(400..1_400);
}
