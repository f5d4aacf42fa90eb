//! Lifecycle scenarios, most of them with a transcript in `tests/snapshots/replay`. A changed
//! transcript means that the operator decides or explains something differently.

use standby_api::reasons::Phase;
use standby_operator_core::limits::POD_STUCK_MS;
use standby_operator_core::plan::plan;
use standby_operator_core::tracker::Tracker;

use super::{Host, Sim, Volume};
use crate::support::assert_snapshot;

pub(super) fn assert_transcript(name: &str, sim: &Sim) {
    assert_snapshot("replay", name, &sim.transcript());
}

pub(super) fn settle_in(sim: &mut Sim, phase: Phase) {
    assert_eq!(sim.settle(), phase, "{}", sim.text);
}

/// Ties every volume to the host that it is on now.
fn bind_volumes(sim: &mut Sim) {
    sim.local_volumes = true;
    let names: Vec<String> = sim.pvcs.keys().cloned().collect();
    for name in &names {
        let host = sim.host_of(name);
        let volume = sim.pvcs[name].volume.clone();
        let volume = volume.and_then(|volume| sim.volumes.get_mut(&volume));
        volume.expect("the node has a volume").host = Some(host);
    }
}

#[test]
fn rolled_back_single_node_gets_a_new_epoch() {
    let mut sim = Sim::new(1);
    sim.note("the volume is rolled back while the node is down");
    sim.roll_back("db-1");
    settle_in(&mut sim, Phase::Alone);
    assert_transcript("rolled_back_single_node", &sim);
}

#[test]
fn standby_that_cannot_reach_the_primary_is_replaced_and_stays_a_replica() {
    let mut sim = Sim::new(3);
    sim.note("traffic from db-2 to db-1 is dropped");
    sim.mute("db-2");
    settle_in(&mut sim, Phase::Healthy);
    sim.note("the partition heals");
    sim.muted.clear();
    settle_in(&mut sim, Phase::Healthy);
    assert_transcript("partition_standby", &sim);
}

#[test]
fn standby_that_cannot_reach_the_primary_stays_without_a_replacement() {
    let mut sim = Sim::new(3);
    sim.note("traffic from db-2 and db-3 to db-1 is dropped");
    sim.mute("db-2");
    sim.mute("db-3");
    settle_in(&mut sim, Phase::Healthy);
    assert_transcript("partition_all_followers", &sim);
}

#[test]
fn cluster_scales_from_one_to_three_and_back() {
    let mut sim = Sim::new(1);
    sim.note("kubectl scale --replicas=3");
    sim.scale(3);
    settle_in(&mut sim, Phase::Healthy);
    sim.note("kubectl scale --replicas=1 with durability: Available");
    sim.scale(1);
    settle_in(&mut sim, Phase::Alone);
    assert_eq!((sim.pods.len(), sim.pvcs.len()), (1, 1));
    assert_transcript("scale", &sim);
}

#[test]
fn unschedulable_new_cluster_can_be_scaled_down() {
    let mut sim = Sim::create(3, 2);
    settle_in(&mut sim, Phase::AwaitingNodes);
    sim.note("kubectl scale --replicas=2");
    sim.scale(2);
    settle_in(&mut sim, Phase::Healthy);
    assert_eq!((sim.pods.len(), sim.pvcs.len()), (2, 2), "{}", sim.text);
}

#[test]
fn surplus_primary_switches_over_before_it_is_removed() {
    let mut sim = Sim::new(3);
    sim.note("db-1 and db-2 are restarted until db-3 leads");
    for _ in 0..4 {
        if sim.primary() != "db-3" {
            let primary = sim.primary();
            sim.crash(&primary);
            sim.settle();
        }
    }
    sim.text.clear();
    let before = sim.primary();
    sim.note(&format!("kubectl scale --replicas=1 while {before} leads"));
    sim.scale(1);
    settle_in(&mut sim, Phase::Alone);
    assert_eq!(sim.primary(), "db-1");
    assert_transcript("scale_down_primary", &sim);
}

#[test]
fn all_pvcs_can_be_deleted_at_once_without_loss() {
    let mut sim = Sim::new(3);
    sim.note("kubectl delete pvc --all");
    for name in ["db-1", "db-2", "db-3"] {
        sim.delete_pvc(name);
    }
    settle_in(&mut sim, Phase::Healthy);
    assert_eq!(sim.copies(), 3);
    assert_transcript("pvcs_deleted", &sim);
}

#[test]
fn lost_volume_is_replaced_and_resynced() {
    for (which, name) in [
        ("db-3", "volume_lost_replica"),
        ("db-1", "volume_lost_primary"),
    ] {
        let mut sim = Sim::new(3);
        sim.note(&format!("the volume of {which} is lost"));
        sim.lose_volume(which);
        settle_in(&mut sim, Phase::Healthy);
        assert_eq!(sim.copies(), 3);
        assert_transcript(name, &sim);
    }
}

#[test]
fn node_on_a_deleted_host_is_replaced_once_others_are_in_sync() {
    let mut sim = Sim::new(3);
    sim.local_volumes = true;
    bind_volumes(&mut sim);
    sim.note("the host of the primary is gone, and its Node object is deleted");
    let host = sim.host_of(&sim.primary());
    sim.host(&host, Host::Gone);
    settle_in(&mut sim, Phase::Healthy);
    sim.note("a minute later");
    sim.advance(60_000);
    settle_in(&mut sim, Phase::Healthy);
    assert_eq!(sim.pods.len(), 3);
    assert_transcript("host_gone", &sim);
}

/// Permanently loses a node's host, including its Node object.
fn lose_host(sim: &mut Sim, name: &str) {
    let host = sim.host_of(name);
    sim.host(&host, Host::Gone);
}

/// Checks that these pods are eventually offered for deletion to free their hosts, and that
/// deleting them yields three healthy nodes.
fn heals_after_freeing_hosts(sim: &mut Sim, pods: &[&str]) {
    sim.advance(POD_STUCK_MS);
    sim.settle();
    let options = plan(&sim.observe(), &mut sim.tracker, sim.now).options;
    let offered = options
        .iter()
        .filter(|one| one.action.as_str() == "makeRoom");
    let offered: Vec<&String> = offered.flat_map(|one| &one.node).collect();
    assert_eq!(offered, pods, "{}", sim.text);
    for pod in pods {
        sim.delete_pod(pod);
    }
    sim.settle();
    sim.advance(60_000);
    settle_in(sim, Phase::Healthy);
    assert_eq!((sim.pods.len(), sim.copies()), (3, 3), "{}", sim.text);
}

#[test]
fn deleting_an_unneeded_pod_frees_a_host_for_a_wanted_one() {
    let mut sim = Sim::new(5);
    lose_host(&mut sim, "db-2");
    lose_host(&mut sim, "db-3");
    sim.settle();
    sim.advance(60_000);
    settle_in(&mut sim, Phase::Healthy);
    sim.note("kubectl scale --replicas=3, for the three hosts that are left");
    sim.scale(3);
    settle_in(&mut sim, Phase::ReplacingSynchronous);
    heals_after_freeing_hosts(&mut sim, &["db-5"]);
}

#[test]
fn deleting_unneeded_pods_frees_hosts_for_the_complete_nodes() {
    let mut sim = Sim::new(5);
    lose_host(&mut sim, "db-1");
    lose_host(&mut sim, "db-2");
    // Their pods are force-deleted after a minute, and the replacements get another minute to
    // start.
    for _ in 0..2 {
        sim.settle();
        sim.advance(60_000);
    }
    sim.scale(3);
    settle_in(&mut sim, Phase::FailoverBlocked);
    heals_after_freeing_hosts(&mut sim, &["db-4", "db-5"]);
}

#[test]
fn primary_that_lost_all_other_hosts_replaces_the_replica_before_the_standby() {
    let mut sim = Sim::new(3);
    bind_volumes(&mut sim);
    sim.note("the hosts of standby and replica are gone, and their Node objects are deleted");
    lose_host(&mut sim, "db-2");
    lose_host(&mut sim, "db-3");
    settle_in(&mut sim, Phase::ReplacingSynchronous);
    sim.note("a minute later");
    sim.advance(60_000);
    settle_in(&mut sim, Phase::Healthy);
    assert_eq!((sim.pods.len(), sim.copies()), (3, 3), "{}", sim.text);
    let deleted = |name: &str| sim.text.find(&format!("- delete PVC {name}"));
    assert!(deleted("db-3") < deleted("db-2"), "{}", sim.text);
}

#[test]
fn lone_primary_gets_a_new_standby_when_the_other_host_is_gone() {
    let mut sim = Sim::new(2);
    sim.cluster.may_go_alone = true;
    bind_volumes(&mut sim);
    lose_host(&mut sim, "db-2");
    settle_in(&mut sim, Phase::Alone);
    sim.advance(60_000);
    settle_in(&mut sim, Phase::Healthy);
    assert_eq!((sim.pods.len(), sim.copies()), (2, 2), "{}", sim.text);
}

#[test]
fn lost_node_is_replaced_while_a_surplus_standby_awaits_removal() {
    let mut sim = Sim::new(3);
    bind_volumes(&mut sim);
    let host = sim.host_of("db-1");
    sim.note("the primary's host goes down");
    sim.host(&host, Host::Down);
    settle_in(&mut sim, Phase::Healthy);
    sim.note("kubectl scale --replicas=2");
    sim.scale(2);
    settle_in(&mut sim, Phase::ReplacingSynchronous);
    sim.note("the Node object of that host is deleted");
    sim.host(&host, Host::Gone);
    sim.advance(60_000);
    settle_in(&mut sim, Phase::Healthy);
    assert_eq!((sim.pods.len(), sim.pvcs.len()), (2, 2), "{}", sim.text);
}

#[test]
fn pods_leave_a_cordoned_host_when_their_volumes_can_move() {
    let mut sim = Sim::new(3);
    let host = sim.host_of(&sim.primary());
    sim.note("kubectl cordon the host of the primary; volumes can move");
    sim.host(&host, |_| Host::Cordoned);
    settle_in(&mut sim, Phase::Healthy);
    assert!(
        sim.pods
            .values()
            .all(|pod| pod.host.as_ref() != Some(&host))
    );
    assert_transcript("cordon_movable_volumes", &sim);
}

#[test]
fn primary_role_leaves_a_cordoned_host_even_when_its_volume_cannot() {
    let mut sim = Sim::new(3);
    bind_volumes(&mut sim);
    let primary = sim.primary();
    let host = sim.host_of(&primary);
    sim.note("kubectl cordon the host of the primary; volumes cannot move");
    sim.host(&host, |_| Host::Cordoned);
    settle_in(&mut sim, Phase::Healthy);
    assert_ne!(sim.primary(), primary);
    assert_eq!(sim.pods.len(), 3);
    assert_transcript("cordon_local_volumes", &sim);
}

#[test]
fn drained_primary_switches_over() {
    let mut sim = Sim::new(3);
    let primary = sim.primary();
    let host = sim.host_of(&primary);
    sim.note("kubectl drain: cordoned, and its pod is evicted at once");
    sim.host(&host, |_| Host::Cordoned);
    sim.delete_pod(&primary);
    settle_in(&mut sim, Phase::Healthy);
    assert_transcript("drain", &sim);
}

#[test]
fn all_pods_can_be_deleted_at_once() {
    let mut sim = Sim::new(3);
    sim.note("kubectl delete pods --all");
    for name in ["db-1", "db-2", "db-3"] {
        sim.delete_pod(name);
    }
    settle_in(&mut sim, Phase::Healthy);
    assert_transcript("pods_deleted", &sim);
}

#[test]
fn cluster_recovers_when_the_zone_of_primary_and_standby_returns() {
    let mut sim = Sim::new(3);
    let one = sim.host_of("db-1");
    let two = sim.host_of("db-2");
    sim.note("the hosts of primary and standby go down");
    sim.host(&one, Host::Down);
    sim.host(&two, Host::Down);
    settle_in(&mut sim, Phase::Suspected);
    sim.note("the hosts return");
    sim.host(&one, |_| Host::Ready);
    sim.host(&two, |_| Host::Ready);
    settle_in(&mut sim, Phase::Healthy);
    assert_transcript("zone_lost", &sim);
}

#[test]
fn cluster_hibernates_and_resumes_without_loss() {
    let mut sim = Sim::new(3);
    sim.note("spec.hibernated: true");
    sim.cluster.hibernated = true;
    settle_in(&mut sim, Phase::Hibernated);
    assert_eq!((sim.pods.len(), sim.pvcs.len()), (0, 3));
    assert_eq!(sim.published, None);
    let epoch = sim.recorded.clone().map(|v| v.epoch);
    let written = sim.acknowledged;
    sim.note("spec.hibernated: false");
    sim.cluster.hibernated = false;
    settle_in(&mut sim, Phase::Healthy);
    assert!(sim.recorded.clone().map(|v| v.epoch) > epoch);
    assert!(sim.acknowledged > written);
    assert_transcript("hibernate", &sim);
}

#[test]
fn interrupted_hibernation_resumes() {
    let mut sim = Sim::new(3);
    sim.cluster.hibernated = true;
    sim.step();
    sim.step();
    sim.cluster.hibernated = false;
    settle_in(&mut sim, Phase::Healthy);
}

/// Deletes a cluster of three while retaining its volumes, and recreates it with `instances` nodes.
fn adopted(instances: u32) -> Sim {
    let mut sim = Sim::new(3);
    sim.cluster.retain_volumes = true;
    sim.settle();
    sim.text.clear();
    sim.note("the cluster is deleted with deletionPolicy: Retain");
    sim.cluster.deleting = true;
    settle_in(&mut sim, Phase::Deleting);
    assert!(sim.pvcs.values().all(|pvc| !pvc.owned));
    let written = sim.acknowledged;
    sim.note(&format!(
        "the pods and the view are garbage-collected; the cluster is recreated with {instances} nodes"
    ));
    sim.pods.clear();
    sim.recorded = None;
    sim.published = None;
    sim.incarnation += 1;
    sim.cluster.had_view = false;
    sim.cluster.deleting = false;
    sim.scale(instances);
    sim.tracker = Tracker::default();
    settle_in(&mut sim, Phase::Healthy);
    assert!(sim.acknowledged > written);
    sim
}

#[test]
fn retained_volumes_are_adopted_by_a_new_cluster_of_the_same_name() {
    assert_transcript("adopt", &adopted(3));
}

#[test]
fn smaller_cluster_checks_every_retained_volume_before_releasing_any() {
    let sim = adopted(2);
    assert_eq!((sim.pods.len(), sim.pvcs.len()), (2, 3));
    assert_transcript("adopt_fewer_nodes", &sim);
}

#[test]
fn larger_cluster_adds_new_volumes_to_the_retained_ones() {
    let sim = adopted(4);
    assert_eq!(sim.copies(), 4);
    assert_transcript("adopt_more_nodes", &sim);
}

#[test]
fn foreign_volume_is_refused_and_kept() {
    let mut sim = Sim::new(3);
    sim.note("db-3 comes back with the volume of another cluster");
    sim.crash("db-3");
    sim.pods.remove("db-3");
    let volume = "f0".repeat(8);
    sim.volumes.insert(
        volume.clone(),
        Volume {
            cluster: "another".into(),
            entries: 99,
            ..Volume::default()
        },
    );
    sim.pvcs.get_mut("db-3").expect("the node has a PVC").volume = Some(volume.clone());
    settle_in(&mut sim, Phase::Healthy);
    sim.advance(600_000);
    settle_in(&mut sim, Phase::Healthy);
    assert!(sim.volumes.contains_key(&volume));
    assert_transcript("foreign_volume", &sim);
}

#[test]
fn pvcs_are_expanded_with_the_spec() {
    let mut sim = Sim::new(3);
    sim.note("storage.size: 2Gi");
    sim.cluster.desired.storage_bytes = 2 << 30;
    settle_in(&mut sim, Phase::Healthy);
    assert!(sim.pvcs.values().all(|pvc| pvc.bytes == 2 << 30));
    assert_transcript("pvc_expansion", &sim);
}
