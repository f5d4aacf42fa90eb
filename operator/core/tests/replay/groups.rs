//! Scenarios with the replica group `eu`, whose nodes never take over.

use serde_json::json;
use standby_api::reasons::Phase;

use crate::simulation::{Host, Sim};

impl Sim {
    pub fn with_group() -> Self {
        let mut sim = Self::create(3, 8);
        sim.local_volumes = true;
        sim.settle();
        sim.clear_transcript();
        sim.scale_group(3);
        sim
    }

    fn scale_group(&mut self, instances: i32) {
        self.set_group(instances);
        self.settle_in(Phase::Healthy);
    }
}

#[test]
fn group_is_added_changed_scaled_and_removed_without_blocking_a_write() {
    let mut sim = Sim::with_group();
    sim.note("the group's pod spec changes, and its volumes grow");
    let group = json!({"name": "eu", "instances": 3, "storage": {"size": "2Gi"},
        "placement": {"nodeSelector": {"region": "eu"}}});
    sim.set_field("replicaGroups", json!([group]));
    sim.settle_in(Phase::Healthy);
    sim.note("the volume of db-eu-2 is lost");
    sim.lose_volume("db-eu-2");
    sim.step();
    sim.advance(60_000);
    sim.settle_in(Phase::Healthy);
    sim.note("the host of db-eu-1 is deleted");
    sim.set_host(&sim.host_of("db-eu-1"), Host::Gone);
    sim.step();
    sim.advance(60_000);
    sim.settle_in(Phase::Healthy);
    sim.scale_group(2);
    sim.scale_group(0);
    assert_eq!((sim.pvcs.len(), sim.writes.blocked), (3, 0));
    sim.assert_transcript("group_lifecycle");
}

#[test]
fn partitioned_group_delays_neither_a_failover_nor_a_rolling_update() {
    let mut sim = Sim::with_group();
    sim.text.clear();
    let members = ["db-eu-1", "db-eu-2", "db-eu-3"].map(str::to_owned);
    let uids = |sim: &Sim| -> Vec<String> {
        members
            .iter()
            .map(|name| sim.pods[name].uid.clone())
            .collect()
    };
    let before = uids(&sim);
    sim.note("the group is partitioned for an hour, and the image changes");
    sim.partitioned.extend(members.clone());
    sim.set_image("2");

    sim.advance(3_600_000);
    sim.settle_in(Phase::Healthy);
    sim.note("a new operator takes over, and the primary crashes");
    sim.restart_operator();
    sim.step();
    sim.crash(&sim.primary());
    sim.settle_in(Phase::Healthy);
    assert_eq!(uids(&sim), before);
    sim.note("the partition heals");
    sim.partitioned.clear();
    sim.settle_in(Phase::Healthy);
    assert!(sim.pods.values().all(|pod| pod.image == "2"));
    sim.assert_transcript("group_partition");
}

#[test]
fn hibernation_stops_the_group_and_keeps_its_volumes() {
    let mut sim = Sim::with_group();
    let volumes: Vec<String> = sim.volumes.keys().cloned().collect();
    sim.edit().hibernated = true;
    sim.settle_in(Phase::Hibernated);
    assert!(sim.pods.is_empty(), "{}", sim.text);
    sim.edit().hibernated = false;
    sim.settle_in(Phase::Healthy);
    assert_eq!(sim.pods.len(), 6);
    assert!(sim.volumes.keys().eq(&volumes));
}
