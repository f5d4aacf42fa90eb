//! Scenarios with the replica group `eu`, whose nodes never take over, and how they are simulated.

use std::collections::BTreeMap;

use standby_api::reasons::Phase;
use standby_operator_core::model::{HostFacts, NodeFacts, NodeRole};
use standby_operator_core::tracker::Tracker;

use super::scenarios::{assert_transcript, settle_in};
use super::{Host, Sim};
use crate::support::{SILENT, group_facts, streaming};

pub(super) fn is_member(name: &str) -> bool {
    name.starts_with("db-eu-")
}

impl Sim {
    /// Gives every node the feed, and makes the members subscribers that are caught up.
    pub(super) fn observe_feed(&self, nodes: &mut BTreeMap<String, NodeFacts>) {
        for (name, facts) in nodes {
            facts.never_promoted = is_member(name);
            if let Some(report) = &mut facts.report {
                report.capabilities.features.push("feed".into());
                if facts.never_promoted {
                    (report.role, report.at) = (NodeRole::Follower, self.now);
                    report.feed.subscription = Some(streaming());
                }
            } else if facts.never_promoted && self.partitioned.contains(name) {
                facts.stream = SILENT;
                facts.host = HostFacts::NotReady(standby_core::Micros(0));
            }
        }
    }

    pub(super) fn with_group() -> Self {
        let mut sim = Self::create(3, 8);
        sim.local_volumes = true;
        sim.settle();
        sim.text.clear();
        sim.writes = (0, 0);
        sim.scale_group(3);
        sim
    }

    fn scale_group(&mut self, instances: u32) {
        self.set_group(instances);
        settle_in(self, Phase::Healthy);
    }

    pub(super) fn set_group(&mut self, instances: u32) {
        self.note(&format!("group eu is set to {instances} instances"));
        let mut group = group_facts(&self.observe(), instances);
        if let Some(existing) = self.cluster.groups.pop() {
            group.desired = existing.desired;
        }
        self.cluster.groups.extend((instances > 0).then_some(group));
    }
}

#[test]
fn group_is_added_changed_scaled_and_removed_without_blocking_a_write() {
    let mut sim = Sim::with_group();
    sim.note("the group's pod spec changes, and its volumes grow");
    let desired = &mut sim.cluster.groups[0].desired;
    (desired.built_from, desired.storage_bytes) = ("2-bb".into(), 2 << 30);
    settle_in(&mut sim, Phase::Healthy);
    sim.note("the volume of db-eu-2 is lost");
    sim.lose_volume("db-eu-2");
    settle_in(&mut sim, Phase::Healthy);
    sim.note("the host of db-eu-1 is deleted");
    sim.host(&sim.host_of("db-eu-1"), Host::Gone);
    sim.step();
    sim.advance(60_000);
    settle_in(&mut sim, Phase::Healthy);
    sim.scale_group(2);
    sim.scale_group(0);
    assert_eq!((sim.pvcs.len(), sim.writes.1), (3, 0));
    assert_transcript("group_lifecycle", &sim);
}

#[test]
fn partitioned_group_delays_neither_a_failover_nor_a_rolling_update() {
    let mut sim = Sim::with_group();
    sim.text.clear();
    let members = sim.cluster.groups[0].members.clone();
    let uids =
        |sim: &Sim| -> Vec<String> { members.iter().map(|it| sim.pods[it].uid.clone()).collect() };
    let before = uids(&sim);
    sim.note("the group is partitioned for an hour, and the image changes");
    sim.partitioned.extend(members.clone());
    sim.set_spec_hash("2-bb");
    sim.cluster.groups[0].desired.built_from = "2-bb".into();
    sim.advance(3_600_000);
    settle_in(&mut sim, Phase::Healthy);
    sim.note("a new operator takes over, and the primary crashes");
    sim.tracker = Tracker::default();
    sim.step();
    sim.crash(&sim.primary());
    settle_in(&mut sim, Phase::Healthy);
    assert_eq!(uids(&sim), before);
    sim.note("the partition heals");
    sim.partitioned.clear();
    settle_in(&mut sim, Phase::Healthy);
    assert!(sim.pods.values().all(|pod| pod.built_from == "2-bb"));
    assert_transcript("group_partition", &sim);
}

#[test]
fn hibernation_stops_the_group_and_keeps_its_volumes() {
    let mut sim = Sim::with_group();
    let volumes: Vec<String> = sim.volumes.keys().cloned().collect();
    sim.cluster.hibernated = true;
    settle_in(&mut sim, Phase::Hibernated);
    assert!(sim.pods.is_empty(), "{}", sim.text);
    sim.cluster.hibernated = false;
    settle_in(&mut sim, Phase::Healthy);
    assert_eq!(sim.pods.len(), 6);
    assert!(sim.volumes.keys().eq(&volumes));
}
