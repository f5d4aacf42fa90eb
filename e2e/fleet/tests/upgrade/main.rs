//! Upgrades of the operator's node image, with the real reconcilers of many simulated clusters.

mod cluster;

use jiff::{SignedDuration, Timestamp};
use serde_json::{Value, json};
use standby_core::Micros;
use standby_operator_core::model::Moment;
use standby_operator_core::reconciler::Reconciler;
use standby_operator_core::reconciler::fleet::{Standing, admit};
use standby_operator_core::spec::validate::Settings;

use self::cluster::{Cluster, WRONG};

const OLD: &str = "node:1";
const NEW: &str = "node:2";
const STEP_SECONDS: u32 = 10;
const SLOTS: usize = 2;

struct Fleet {
    clusters: Vec<Cluster>,
    settings: Settings,
    moment: Moment,
}

impl Fleet {
    /// Healthy clusters with these specs, in the namespaces `n00`, `n01` and so on.
    fn new(specs: impl IntoIterator<Item = Value>) -> Self {
        let cluster = |(number, spec)| Cluster::new(&format!("n{number:02}"), spec);
        let mut fleet = Self {
            clusters: specs.into_iter().enumerate().map(cluster).collect(),
            settings: Settings {
                node_image: OLD.into(),
                rollout_max_concurrent: SLOTS,
                rollout_soak: Micros::from_millis(300_000),
                ..Settings::default()
            },
            moment: Moment {
                now: Micros(0),
                wall: Timestamp::UNIX_EPOCH,
            },
        };
        fleet.run(7);
        assert!(
            fleet
                .clusters
                .iter()
                .all(|it| it.is_ready() && it.images() == [OLD; 5])
        );
        fleet
    }

    /// Starts a new leader with this node image.
    fn start_operator(&mut self, image: &str) {
        image.clone_into(&mut self.settings.node_image);
        for cluster in &mut self.clusters {
            cluster.reconciler = Reconciler::default();
        }
    }

    fn advance(&mut self, seconds: u32) {
        self.moment.now.0 += u64::from(seconds) * 1_000_000;
        self.moment.wall += SignedDuration::from_secs(seconds.into());
    }

    /// Reconciles every cluster `steps` times. The cache is a whole step behind.
    fn run(&mut self, steps: usize) {
        for _ in 0..steps {
            self.advance(STEP_SECONDS);
            let settings = &self.settings;
            let moment = self.moment;
            let standing = |it: &Cluster| Standing::of(&it.resource, &settings.node_image);
            let cached: Vec<Standing> = self.clusters.iter().filter_map(standing).collect();
            for (number, cluster) in self.clusters.iter_mut().enumerate() {
                cluster.load_spec(settings, moment);
                if cluster.reconciler.awaits_slot() {
                    let verdict = admit(&format!("n{number:02}/db"), &cached, settings);
                    cluster.reconciler.on_admission(verdict, moment.wall);
                }
                cluster.reconcile(moment);
            }
        }
    }

    /// For each pod with `image`, the number of its cluster.
    fn pods_with(&self, image: &str) -> Vec<usize> {
        let pods = self
            .clusters
            .iter()
            .enumerate()
            .flat_map(|(number, cluster)| {
                let images = cluster.images().into_iter();
                images.filter(|it| it == image).map(move |_| number)
            });
        pods.collect()
    }

    fn in_state(&self, state: &str) -> Vec<usize> {
        let all = self.clusters.iter().enumerate();
        let matching = all.filter(|(_, it)| it.upgrade().starts_with(state));
        matching.map(|(number, _)| number).collect()
    }

    fn deletions(&self) -> u32 {
        self.clusters.iter().map(|it| it.deletions).sum()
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
        .flat_map(|it| &mut it.resource.status)
    {
        status.rollout = None;
    }
    for _ in 0..2 {
        fleet.start_operator(WRONG);
        fleet.run(3);
        fleet.clusters[7].delete_pod("db-2");
        for _ in 0..2 {
            fleet.advance(3_600);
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
    assert!(waiting.iter().all(|it| fleet.clusters[*it].is_ready()));

    fleet.start_operator(OLD);
    fleet.run(3);
    assert_eq!((fleet.pods_with(OLD).len(), fleet.deletions()), (500, 4));
    assert!(
        fleet
            .clusters
            .iter()
            .all(|it| it.is_ready() && it.upgrade().is_empty())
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
    let paused = [("standby.dev/paused".to_owned(), "true".to_owned())];
    fleet.clusters[1].resource.metadata.annotations = Some(paused.into());
    fleet.clusters[2].resource.spec.hibernated = true;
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
    fleet.clusters[6].resource.spec.image = Some("own".into());
    let annotations = &mut fleet.clusters[7].resource.spec.pod_metadata.annotations;
    annotations.insert("restart".into(), "1".into());
    fleet.run(25);
    assert_eq!(fleet.pods_with("own"), [6; 5]);
    assert_eq!(
        (fleet.clusters[7].deletions, fleet.clusters[7].images()),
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
        cluster.resource.spec.instances = 2;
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
