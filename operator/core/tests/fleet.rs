//! Upgrades of the operator's node image, in which each of many clusters is a [simulation](crate::simulation).

use serde_json::{Value, json};
use standby_core::Micros;
use standby_operator_core::reconciler::fleet::Standing;
use standby_operator_core::resources::relay;

use crate::simulation::operator::IMAGE as OLD;
use crate::simulation::{STEP_MS, Sim};

const NEW: &str = "node:2";
/// No host can pull this image.
const WRONG: &str = "node:wrong";
/// The time between two passes of a cluster.
const PASS_INTERVAL_MS: u64 = 10_000;
const SLOTS: usize = 2;

impl Sim {
    /// A cluster with an archiver and a relay, and with these fields in its spec.
    fn in_namespace(namespace: String, mut spec: Value) -> Self {
        spec["storage"] = json!({"size": "1Gi"});
        spec["relay"] = json!({});
        spec["backup"] =
            json!({"store": {"url": "s3://backups", "credentialsSecret": {"name": "s3"}}});
        // Looking for an archive would delay the start by some passes.
        spec["backup"]["onCreate"] = json!("Empty");
        let mut sim = Self::with_spec(&spec, 3);
        sim.resource.metadata.namespace = Some(namespace);
        sim.broken.insert(WRONG.into());
        sim.operator.settings.rollout_max_concurrent = SLOTS;
        sim.operator.settings.rollout_soak = Micros::from_millis(300_000);
        sim
    }

    /// The images of the nodes, the archiver and the relay.
    fn images(&self) -> Vec<String> {
        let relay = json!(relay::daemon_set(self.spec()));
        let relay = relay["spec"]["template"]["spec"]["containers"][0]["image"].as_str();
        let mut images: Vec<String> = self.pods.values().map(|pod| pod.image.clone()).collect();
        images.extend(self.archiver_image.clone());
        images.extend(relay.map(str::to_owned));
        images
    }

    fn is_ready(&self) -> bool {
        self.condition("Ready").starts_with("True/")
    }

    /// `status.rollout.upgrade` as `STATE: MESSAGE`.
    fn upgrade(&self) -> String {
        let rollout = self.status().rollout.as_ref();
        let upgrade = rollout.and_then(|rollout| rollout.upgrade.as_ref());
        upgrade.map_or_else(String::new, |upgrade| {
            format!("{}: {}", upgrade.state, upgrade.message)
        })
    }

    /// Keeps a node's container from starting, as if its image could no longer be pulled.
    fn break_pod(&mut self, name: &str) {
        self.crash(name);
        let pod = self.pods.get_mut(name).expect("a pod");
        pod.broken = true;
        pod.last_run = None;
    }
}

struct Fleet {
    clusters: Vec<Sim>,
}

impl Fleet {
    /// Healthy clusters with these specs, in the namespaces `n00`, `n01` and so on.
    fn new(specs: impl IntoIterator<Item = Value>) -> Self {
        let cluster = |(number, spec)| Sim::in_namespace(format!("n{number:02}"), spec);
        let mut fleet = Self {
            clusters: specs.into_iter().enumerate().map(cluster).collect(),
        };
        fleet.run(7);
        for cluster in &fleet.clusters {
            assert!(cluster.is_ready(), "{}", cluster.text);
            assert_eq!(cluster.images(), [OLD; 5]);
        }
        fleet
    }

    /// Starts a new leader with this node image.
    fn start_operator(&mut self, image: &str) {
        for cluster in &mut self.clusters {
            image.clone_into(&mut cluster.operator.settings.node_image);
            cluster.restart_operator();
        }
    }

    fn advance(&mut self, millis: u64) {
        for cluster in &mut self.clusters {
            cluster.advance(millis);
        }
    }

    /// Runs this many passes of every cluster. The cache is a whole pass behind.
    fn run(&mut self, passes: usize) {
        for _ in 0..passes {
            self.advance(PASS_INTERVAL_MS - STEP_MS);
            let standing = |cluster: &Sim| {
                Standing::of(&cluster.resource, &cluster.operator.settings.node_image)
            };
            let cached: Vec<Standing> = self.clusters.iter().filter_map(standing).collect();
            for cluster in &mut self.clusters {
                cluster.fleet.clone_from(&cached);
                cluster.reconcile();
                cluster.finish_pass();
                cluster.run_kubelets();
                cluster.write();
            }
        }
    }

    /// For each pod with `image`, the number of its cluster.
    fn pods_with(&self, image: &str) -> Vec<usize> {
        let mut numbers = Vec::new();
        for (number, cluster) in self.clusters.iter().enumerate() {
            let images = cluster.images().into_iter();
            numbers.extend(images.filter(|used| used == image).map(|_| number));
        }
        numbers
    }

    fn in_state(&self, state: &str) -> Vec<usize> {
        let all = self.clusters.iter().enumerate();
        let matching = all.filter(|(_, cluster)| cluster.upgrade().starts_with(state));
        matching.map(|(number, _)| number).collect()
    }

    fn deletions(&self) -> u32 {
        self.clusters
            .iter()
            .map(|cluster| cluster.pod_deletions)
            .sum()
    }
}

fn in_wave(wave: i32) -> Value {
    json!({"maintenance": {"wave": wave}})
}

#[test]
fn a_wrong_tag_costs_a_hundred_namespaces_two_pods_and_reverting_heals_it() {
    let mut fleet = Fleet::new((0..100).map(|number| in_wave(i32::from(number < 40))));
    // The previous release did not write this part of the status.
    for status in fleet
        .clusters
        .iter_mut()
        .flat_map(|cluster| &mut cluster.resource.status)
    {
        status.rollout = None;
    }
    for _ in 0..2 {
        fleet.start_operator(WRONG);
        fleet.run(3);
        fleet.clusters[7].delete_pod("db-2");
        for _ in 0..2 {
            fleet.advance(3_600_000);
            fleet.run(4);
        }
        assert_eq!(
            (fleet.pods_with(WRONG), fleet.deletions()),
            (vec![40, 41], 2)
        );
    }
    assert_eq!(fleet.in_state("Stopped"), [40, 41]);
    let waiting =
        fleet.in_state("Waiting: the upgrade of a cluster in another namespace has stopped");
    assert_eq!(waiting.len(), 98);
    assert!(
        waiting
            .iter()
            .all(|number| fleet.clusters[*number].is_ready())
    );

    fleet.start_operator(OLD);
    fleet.run(3);
    assert_eq!((fleet.pods_with(OLD).len(), fleet.deletions()), (500, 4));
    assert!(
        fleet
            .clusters
            .iter()
            .all(|cluster| cluster.is_ready() && cluster.upgrade().is_empty())
    );
}

#[test]
fn one_cluster_soaks_and_then_each_wave_takes_the_slots() {
    let mut fleet = Fleet::new([1, 1, 0, 0, 0, 0].map(in_wave));
    let mut started = Vec::new();
    let mut most = 0;
    for step in 0..200 {
        if step % 25 == 0 {
            fleet.start_operator(NEW);
        }
        fleet.run(1);
        let updating = fleet.in_state("Updating");
        most = most.max(updating.len());
        for number in updating {
            if !started.contains(&number) {
                let complete = fleet.in_state("Complete").len();
                assert!(complete >= [4, 4, 0, 1, 1, 1][number], "{number} is early");
                assert!(
                    number == 2 || step > 30,
                    "{number} did not wait for the soak"
                );
                started.push(number);
            }
        }
    }
    assert_eq!((started, most), (vec![2, 3, 4, 5, 0, 1], SLOTS));
    assert_eq!(
        (fleet.pods_with(NEW).len(), fleet.in_state("Complete").len()),
        (30, 6)
    );

    fleet.start_operator(OLD);
    fleet.run(25);
    assert_eq!(fleet.pods_with(OLD).len(), 30, "a revert needs no slot");
}

#[test]
fn clusters_that_cannot_update_delay_no_other_and_spec_changes_need_no_slot() {
    let window =
        json!({"maintenance": {"windows": [{"schedule": "0 0 29 2 *", "durationMinutes": 1}]}});
    let mut fleet = Fleet::new([window].into_iter().chain(vec![json!({}); 7]));
    fleet.clusters[1].request("paused", "true");
    fleet.clusters[2].edit().hibernated = true;
    fleet.clusters[3].break_pod("db-3");
    fleet.run(5);
    fleet.start_operator(WRONG);
    fleet.run(8);
    assert_eq!(
        (fleet.in_state("Deferred"), fleet.pods_with(WRONG)),
        (vec![0, 1, 2, 3], vec![4])
    );

    // The upgrade stops for all once it has failed in a second namespace.
    fleet.run(15);
    fleet.clusters[6].set_image("own");
    let annotations = &mut fleet.clusters[7].edit().pod_metadata.annotations;
    annotations.insert("restart".into(), "1".into());
    fleet.run(25);
    assert_eq!(fleet.pods_with("own"), [6; 5]);
    assert_eq!(
        (fleet.clusters[7].pod_deletions, fleet.clusters[7].images()),
        (4, vec![OLD.into(); 5])
    );

    assert_eq!(
        (fleet.in_state("Repairing"), fleet.pods_with(WRONG)),
        (vec![3], vec![3, 4, 5])
    );

    // The stopped clusters try the corrected tag, although another ranks before them.
    fleet.start_operator(NEW);
    fleet.run(25);
    assert_eq!(fleet.pods_with(NEW), [[4; 5], [5; 5]].concat());
    assert!(fleet.clusters[3].is_ready());
}

#[test]
fn a_cluster_of_two_gets_its_old_pod_back_and_keeps_its_slot() {
    let mut fleet = Fleet::new(vec![json!({}); 3]);
    for cluster in &mut fleet.clusters {
        cluster.edit().instances = 2;
    }
    fleet.run(3);
    let before = fleet.deletions();
    for _ in 0..2 {
        fleet.start_operator(WRONG);
        fleet.run(30);
        assert_eq!(
            (fleet.pods_with(WRONG), fleet.deletions() - before),
            (vec![], 4)
        );
        assert!(fleet.clusters[0].is_ready());
        assert_eq!(
            (fleet.in_state("Stopped"), fleet.in_state("Waiting")),
            (vec![0, 1], vec![2])
        );
    }
    let status = json!(fleet.clusters[0].resource.status).to_string();
    assert!(status.contains(r#""reason":"RolledBack""#), "{status}");
}
