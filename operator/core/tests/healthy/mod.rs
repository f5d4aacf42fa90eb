//! A healthy cluster is silent, and does not wear out. These tests run the manual's samples in the
//! [simulation](crate::simulation), where any Warning Event and any `Stalled` fails them.

mod backup_pods;
mod certificates;
mod lifecycle;
mod year;

use jiff::Timestamp;
use serde_json::Value;
use standby_api::UpgradeState;
use standby_api::backup::BackupStatus;
use standby_api::reasons::{EventReason, EventType};
use standby_operator_core::model::RelayHosts;
use standby_operator_core::reconciler::fleet::Standing;
use standby_operator_core::resources::backup::Task;

use self::backup_pods::BackupPods;
use crate::simulation::{Host, Sim};

const PRODUCTION_ETCD: &str = include_str!("../../../../docs/samples/production-etcd.yaml");
const PRODUCTION_ZEO: &str = include_str!("../../../../docs/samples/production-zeo.yaml");

const START: &str = "2027-01-01T12:00:00Z";
const HOSTS: u8 = 4;
/// Routine work is finished within this many steps.
const STEPS_MAX: usize = 200;

/// A cluster to which nothing happens but routine work.
struct Healthy {
    sim: Sim,
    backup_pods: BackupPods,
    /// The reasons of all Events so far.
    events: Vec<EventReason>,
}

impl Healthy {
    /// A sample whose first pass is yet to come.
    fn new(sample: &str) -> Self {
        let sample: Value = serde_yaml::from_str(sample).expect("a manifest");
        let mut sim = Sim::with_spec(&sample["spec"], HOSTS.into());
        sim.finishes_surveys = false;
        sim.relay_hosts = Some(RelayHosts {
            desired: HOSTS.into(),
            ready: HOSTS.into(),
            updated: HOSTS.into(),
            isolated: 0,
        });
        let mut cluster = Self {
            sim,
            backup_pods: BackupPods::default(),
            events: Vec::new(),
        };
        cluster.skip_to(START.parse().expect("a time"));
        cluster
    }

    fn wall(&self) -> Timestamp {
        self.sim.operator.moment().wall
    }

    /// Skips the idle time until `wall`, unless that has passed.
    fn skip_to(&mut self, wall: Timestamp) {
        let millis = wall.duration_since(self.wall()).as_millis();
        self.sim.advance(millis.try_into().unwrap_or(0));
        self.sim.clear_transcript();
    }

    /// Returns whether anything changed.
    fn step(&mut self) -> bool {
        let sim = &mut self.sim;
        self.backup_pods.run(sim);
        let standing = Standing::of(&sim.resource, &sim.operator.settings.node_image);
        sim.fleet = Vec::from_iter(standing);
        let changed = sim.step();
        let wall = sim.operator.moment().wall;
        for event in &sim.events {
            assert_eq!(
                event.kind,
                EventType::Normal,
                "{wall}: {event:?}\n{}",
                sim.text
            );
            self.events.push(event.reason);
        }
        let mut conditions = sim.status().conditions.iter();
        let stalled = conditions.find(|found| found.type_ == "Stalled" && found.status != "False");
        assert_eq!(stalled, None, "{wall}:\n{}", sim.text);
        let gaps = sim.status().backup.as_ref().map_or(0, BackupStatus::gaps);
        assert_eq!(gaps, 0, "{wall}");
        changed
    }

    fn run_until(&mut self, is_done: impl Fn(&Self) -> bool) {
        for _ in 0..STEPS_MAX {
            if !self.step() && is_done(self) {
                return;
            }
        }
        let (status, text) = (self.sim.status(), &self.sim.text);
        panic!("unfinished at {}: {status:#?}\n{text}", self.wall());
    }

    /// Runs until nothing is left to do.
    fn settle(&mut self) {
        self.run_until(Self::is_idle);
    }

    fn is_idle(&self) -> bool {
        let status = self.sim.status();
        let holds = |kind: &str, value: &str| {
            let mut conditions = status.conditions.iter();
            conditions.all(|found| found.type_ != kind || found.status == value)
        };
        let backups_are_done = status.backup.as_ref().is_none_or(|backup| {
            backup.base_due_since.is_none() && backup.verification_due_since.is_none()
        });
        ["Ready", "RelayReady", "BackedUp", "GroupsInSync"]
            .iter()
            .all(|kind| holds(kind, "True"))
            && holds("Reconciling", "False")
            && backups_are_done
            && self.backup_pods.is_idle(&self.sim)
    }

    fn count(&self, reason: EventReason) -> usize {
        self.events.iter().filter(|found| **found == reason).count()
    }

    /// Evicts every pod in turn, as a rolling replacement of the hosts does.
    fn drain_hosts(&mut self) {
        for name in self.sim.specified_nodes() {
            let host = self.sim.host_of(&name);
            self.sim.note(&format!("{host} is drained"));
            self.sim.set_host(&host, |_| Host::Cordoned);
            self.sim.delete_pod(&name);
            self.run_until(|cluster| {
                let pod = cluster.sim.pods.get(&name);
                pod.is_some_and(|pod| pod.deleting_since.is_none()) && cluster.is_idle()
            });
            self.sim.set_host(&host, |_| Host::Ready);
        }
        self.sim.backups.pods.remove(&Task::Archive);
        self.settle();
    }

    /// Starts a new release of the operator, which brings the node image `image`.
    fn upgrade_operator(&mut self, image: &str) {
        self.sim
            .note(&format!("the operator is upgraded to {image}"));
        image.clone_into(&mut self.sim.operator.settings.node_image);
        self.sim.restart_operator();
        self.run_until(|cluster| {
            let standing = Standing::of(&cluster.sim.resource, image);
            let state = standing.map(|standing| standing.state);
            state == Some(UpgradeState::Complete) && cluster.is_idle()
        });
        self.run_until(|cluster| cluster.sim.pods_with(image) == cluster.sim.specified_nodes());
        self.settle();
    }
}
