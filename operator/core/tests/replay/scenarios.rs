//! Lifecycle scenarios, most of them with a transcript in `tests/snapshots/replay`. A changed
//! transcript means that the operator decides or explains something differently.

use standby_api::Durability;
use standby_api::reasons::Phase;
use standby_core::Position;
use standby_operator_core::limits::POD_STUCK_MS;

use crate::simulation::{Host, Sim, Volume, Write};

/// Ties every volume to the host that it is on now.
fn bind_volumes(sim: &mut Sim) {
    sim.local_volumes = true;
    for name in sim.specified_nodes() {
        sim.volume_mut(&name).host = Some(sim.host_of(&name));
    }
}

#[test]
fn rolled_back_single_node_gets_a_new_epoch() {
    let mut sim = Sim::new(1);
    sim.note("the volume is rolled back while the node is down");
    sim.roll_back("db-1");
    sim.settle_in(Phase::Alone);
    sim.assert_transcript("rolled_back_single_node");
}

#[test]
fn standby_that_cannot_reach_the_primary_is_replaced_and_stays_a_replica() {
    let mut sim = Sim::new(3);
    sim.note("traffic from db-2 to db-1 is dropped");
    sim.mute("db-2");
    sim.settle_in(Phase::Healthy);
    sim.note("the partition heals");
    sim.muted.clear();
    sim.settle_in(Phase::Healthy);
    sim.assert_transcript("partition_standby");
}

#[test]
fn standby_that_cannot_reach_the_primary_stays_without_a_replacement() {
    let mut sim = Sim::new(3);
    sim.note("traffic from db-2 and db-3 to db-1 is dropped");
    sim.mute("db-2");
    sim.mute("db-3");
    sim.settle_in(Phase::Healthy);
    sim.assert_transcript("partition_all_followers");
}

#[test]
fn cluster_scales_from_one_to_three_and_back() {
    let mut sim = Sim::new(1);
    sim.note("kubectl scale --replicas=3");
    sim.scale(3);
    sim.settle_in(Phase::Healthy);
    sim.note("kubectl scale --replicas=1 with durability: Available");
    sim.scale(1);
    sim.settle_in(Phase::Alone);
    assert_eq!((sim.pods.len(), sim.pvcs.len()), (1, 1));
    sim.assert_transcript("scale");
}

#[test]
fn unschedulable_new_cluster_can_be_scaled_down() {
    let mut sim = Sim::create(3, 2);
    sim.settle_in(Phase::AwaitingNodes);
    sim.note("kubectl scale --replicas=2");
    sim.scale(2);
    sim.settle_in(Phase::Healthy);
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
    sim.settle_in(Phase::Alone);
    assert_eq!(sim.primary(), "db-1");
    sim.assert_transcript("scale_down_primary");
}

#[test]
fn all_pvcs_can_be_deleted_at_once_without_loss() {
    let mut sim = Sim::new(3);
    sim.note("kubectl delete pvc --all");
    for name in ["db-1", "db-2", "db-3"] {
        sim.delete_pvc(name);
    }
    sim.settle_in(Phase::Healthy);
    assert_eq!(sim.copies(), 3);
    sim.assert_transcript("pvcs_deleted");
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
        sim.settle_in(Phase::Healthy);
        sim.note("a minute later");
        sim.advance(60_000);
        sim.settle_in(Phase::Healthy);
        assert_eq!(sim.copies(), 3);
        sim.assert_transcript(name);
    }
}

#[test]
fn node_on_a_deleted_host_is_replaced_once_others_are_in_sync() {
    let mut sim = Sim::new(3);
    sim.local_volumes = true;
    bind_volumes(&mut sim);
    sim.note("the host of the primary is gone, and its Node object is deleted");
    let host = sim.host_of(&sim.primary());
    sim.set_host(&host, Host::Gone);
    sim.settle_in(Phase::Healthy);
    sim.note("a minute later");
    sim.advance(60_000);
    sim.settle_in(Phase::Healthy);
    assert_eq!(sim.pods.len(), 3);
    sim.assert_transcript("host_gone");
}

/// Permanently loses a node's host, including its Node object.
fn lose_host(sim: &mut Sim, name: &str) {
    let host = sim.host_of(name);
    sim.set_host(&host, Host::Gone);
}

/// Checks that these pods are eventually offered for deletion to free their hosts, and that
/// deleting them yields three healthy nodes.
fn heals_after_freeing_hosts(sim: &mut Sim, pods: &[&str]) {
    sim.advance(POD_STUCK_MS);
    sim.settle();
    let options = &sim.round().plan.options;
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
    sim.settle_in(Phase::Healthy);
    assert_eq!((sim.pods.len(), sim.copies()), (3, 3), "{}", sim.text);
}

#[test]
fn deleting_an_unneeded_pod_frees_a_host_for_a_wanted_one() {
    let mut sim = Sim::new(5);
    lose_host(&mut sim, "db-2");
    lose_host(&mut sim, "db-3");
    sim.settle();
    sim.advance(60_000);
    sim.settle_in(Phase::Healthy);
    sim.note("kubectl scale --replicas=3, for the three hosts that are left");
    sim.scale(3);
    sim.settle_in(Phase::ReplacingSynchronous);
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
    sim.settle_in(Phase::FailoverBlocked);
    heals_after_freeing_hosts(&mut sim, &["db-4", "db-5"]);
}

#[test]
fn primary_that_lost_all_other_hosts_replaces_the_replica_before_the_standby() {
    let mut sim = Sim::new(3);
    bind_volumes(&mut sim);
    sim.note("the hosts of standby and replica are gone, and their Node objects are deleted");
    lose_host(&mut sim, "db-2");
    lose_host(&mut sim, "db-3");
    sim.settle_in(Phase::ReplacingSynchronous);
    sim.note("a minute later");
    sim.advance(60_000);
    sim.settle_in(Phase::Healthy);
    assert_eq!((sim.pods.len(), sim.copies()), (3, 3), "{}", sim.text);
    let deleted = |name: &str| sim.text.find(&format!("- delete PVC {name}"));
    assert!(deleted("db-3") < deleted("db-2"), "{}", sim.text);
}

#[test]
fn lone_primary_gets_a_new_standby_when_the_other_host_is_gone() {
    let mut sim = Sim::new(2);
    sim.edit().durability = Durability::Available;
    bind_volumes(&mut sim);
    lose_host(&mut sim, "db-2");
    sim.settle_in(Phase::Alone);
    sim.advance(60_000);
    sim.settle_in(Phase::Healthy);
    assert_eq!((sim.pods.len(), sim.copies()), (2, 2), "{}", sim.text);
}

#[test]
fn lost_node_is_replaced_while_a_surplus_standby_awaits_removal() {
    let mut sim = Sim::new(3);
    bind_volumes(&mut sim);
    let host = sim.host_of("db-1");
    sim.note("the primary's host goes down");
    sim.set_host(&host, Host::Down);
    sim.settle_in(Phase::Healthy);
    sim.note("kubectl scale --replicas=2");
    sim.scale(2);
    sim.settle_in(Phase::ReplacingSynchronous);
    sim.note("the Node object of that host is deleted");
    sim.set_host(&host, Host::Gone);
    sim.advance(60_000);
    sim.settle_in(Phase::Healthy);
    assert_eq!((sim.pods.len(), sim.pvcs.len()), (2, 2), "{}", sim.text);
}

#[test]
fn pods_leave_a_cordoned_host_when_their_volumes_can_move() {
    let mut sim = Sim::new(3);
    let host = sim.host_of(&sim.primary());
    sim.note("kubectl cordon the host of the primary; volumes can move");
    sim.set_host(&host, |_| Host::Cordoned);
    sim.settle_in(Phase::Healthy);
    assert!(
        sim.pods
            .values()
            .all(|pod| pod.host.as_ref() != Some(&host))
    );
    sim.assert_transcript("cordon_movable_volumes");
}

#[test]
fn primary_role_leaves_a_cordoned_host_even_when_its_volume_cannot() {
    let mut sim = Sim::new(3);
    bind_volumes(&mut sim);
    let primary = sim.primary();
    let host = sim.host_of(&primary);
    sim.note("kubectl cordon the host of the primary; volumes cannot move");
    sim.set_host(&host, |_| Host::Cordoned);
    sim.settle_in(Phase::Healthy);
    assert_ne!(sim.primary(), primary);
    assert_eq!(sim.pods.len(), 3);
    sim.assert_transcript("cordon_local_volumes");
}

#[test]
fn drained_primary_switches_over() {
    let mut sim = Sim::new(3);
    let primary = sim.primary();
    let host = sim.host_of(&primary);
    sim.note("kubectl drain: cordoned, and its pod is evicted at once");
    sim.set_host(&host, |_| Host::Cordoned);
    sim.delete_pod(&primary);
    sim.settle_in(Phase::Healthy);
    sim.assert_transcript("drain");
}

#[test]
fn all_pods_can_be_deleted_at_once() {
    let mut sim = Sim::new(3);
    sim.note("kubectl delete pods --all");
    for name in ["db-1", "db-2", "db-3"] {
        sim.delete_pod(name);
    }
    sim.settle_in(Phase::Healthy);
    sim.assert_transcript("pods_deleted");
}

#[test]
fn cluster_recovers_when_the_zone_of_primary_and_standby_returns() {
    let mut sim = Sim::new(3);
    let one = sim.host_of("db-1");
    let two = sim.host_of("db-2");
    sim.note("the hosts of primary and standby go down");
    sim.set_host(&one, Host::Down);
    sim.set_host(&two, Host::Down);
    sim.settle_in(Phase::Suspected);
    sim.note("the hosts return");
    sim.set_host(&one, |_| Host::Ready);
    sim.set_host(&two, |_| Host::Ready);
    sim.settle_in(Phase::Healthy);
    sim.assert_transcript("zone_lost");
}

#[test]
fn cluster_hibernates_and_resumes_without_loss() {
    let mut sim = Sim::new(3);
    sim.note("spec.hibernated: true");
    sim.edit().hibernated = true;
    sim.settle_in(Phase::Hibernated);
    assert_eq!((sim.pods.len(), sim.pvcs.len()), (0, 3));
    assert_eq!(sim.published, None);
    let epoch = sim.recorded().map(|view| view.epoch);
    let written = sim.acknowledged.len();
    sim.note("spec.hibernated: false");
    sim.edit().hibernated = false;
    sim.settle_in(Phase::Healthy);
    assert!(sim.recorded().map(|view| view.epoch) > epoch);
    assert!(sim.acknowledged.len() > written);
    sim.assert_transcript("hibernate");
}

#[test]
fn interrupted_hibernation_resumes() {
    let mut sim = Sim::new(3);
    sim.edit().hibernated = true;
    sim.step();
    sim.step();
    sim.edit().hibernated = false;
    sim.settle_in(Phase::Healthy);
}

/// Deletes a cluster of three while retaining its volumes, and recreates it with `instances` nodes.
fn adopted(instances: i32) -> Sim {
    let mut sim = Sim::new(3);
    sim.note("the cluster is deleted");
    sim.delete_cluster();
    sim.settle_in(Phase::Deleting);
    assert!(sim.pvcs.values().all(|pvc| !pvc.owned));
    let written = sim.acknowledged.len();
    sim.note(&format!(
        "the pods and the view are garbage-collected; the cluster is recreated with {instances} nodes"
    ));
    sim.recreate_cluster();
    sim.scale(instances);
    sim.settle_in(Phase::Healthy);
    assert!(sim.acknowledged.len() > written);
    sim
}

#[test]
fn retained_volumes_are_adopted_by_a_new_cluster_of_the_same_name() {
    adopted(3).assert_transcript("adopt");
}

#[test]
fn smaller_cluster_checks_every_retained_volume_before_releasing_any() {
    let sim = adopted(2);
    assert_eq!((sim.pods.len(), sim.pvcs.len()), (2, 2));
    sim.assert_transcript("adopt_fewer_nodes");
}

#[test]
fn larger_cluster_adds_new_volumes_to_the_retained_ones() {
    let sim = adopted(4);
    assert_eq!(sim.copies(), 4);
    sim.assert_transcript("adopt_more_nodes");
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
            log: vec![
                Write {
                    position: Position::START,
                    run: 0
                };
                99
            ],
            ..Volume::default()
        },
    );
    sim.pvc_mut("db-3").volume = Some(volume.clone());
    sim.settle_in(Phase::Healthy);
    sim.advance(600_000);
    sim.settle_in(Phase::Healthy);
    assert!(sim.volumes.contains_key(&volume));
    sim.assert_transcript("foreign_volume");
}

#[test]
fn pvcs_are_expanded_with_the_spec() {
    let mut sim = Sim::new(3);
    sim.note("storage.size: 2Gi");
    sim.edit().storage.size.0 = "2Gi".into();
    sim.settle_in(Phase::Healthy);
    assert!(sim.pvcs.values().all(|pvc| pvc.bytes == 2 << 30));
    sim.assert_transcript("pvc_expansion");
}
