//! Each transition step by step, as text. A change of a text is a change of what the operator does:
//! look at it, then run with `STANDBY_REWRITE_GOLDEN=1`.

use standby_operator_core::plan::Phase;

use super::{Host, Sim, Volume};
use crate::support::assert_snapshot;

fn assert_transcript(name: &str, sim: &Sim) {
    assert_snapshot("replay", name, &sim.story());
}

fn settled(sim: &mut Sim, phase: Phase) {
    let ended = sim.settle();
    assert_eq!(ended, phase, "{}", sim.text);
}

/// Every volume can be used only on the host it is on now.
fn bind_volumes(sim: &mut Sim) {
    sim.local_volumes = true;
    let names: Vec<String> = sim.claims.keys().cloned().collect();
    for name in &names {
        let (host, volume) = (sim.host_of(name), sim.claims[name].volume.clone());
        let volume = volume.and_then(|volume| sim.volumes.get_mut(&volume));
        volume.expect("it runs").host = Some(host);
    }
}

#[test]
fn rolling_update_replaces_replicas_first_and_the_primary_last() {
    let mut sim = Sim::new(3);
    sim.say("the image changes");
    sim.template("2");
    settled(&mut sim, Phase::Healthy);
    assert!(sim.pods.values().all(|pod| pod.built_from == "2"));
    assert_transcript("rollout_three_nodes", &sim);
}

#[test]
fn five_nodes_are_updated_one_by_one() {
    let mut sim = Sim::new(5);
    sim.say("the image changes");
    sim.template("2");
    settled(&mut sim, Phase::Healthy);
    assert!(sim.pods.values().all(|pod| pod.built_from == "2"));
    assert_transcript("rollout_five_nodes", &sim);
}

#[test]
fn two_nodes_are_updated_without_a_spare_standby() {
    let mut sim = Sim::new(2);
    sim.say("the image changes");
    sim.template("2");
    settled(&mut sim, Phase::Healthy);
    assert!(sim.pods.values().all(|pod| pod.built_from == "2"));
    assert_transcript("rollout_two_nodes", &sim);
}

#[test]
fn single_node_is_updated_in_place() {
    let mut sim = Sim::new(1);
    sim.say("the image changes");
    sim.template("2");
    settled(&mut sim, Phase::Alone);
    assert!(sim.pods.values().all(|pod| pod.built_from == "2"));
    assert_transcript("rollout_single_node", &sim);
}

#[test]
fn rolled_back_single_node_gets_a_new_epoch() {
    let mut sim = Sim::new(1);
    sim.say("the volume is put back while the node is down");
    sim.put_back("db-1");
    settled(&mut sim, Phase::Alone);
    assert_transcript("rolled_back_single_node", &sim);
}

#[test]
fn standby_that_cannot_reach_the_primary_is_replaced_and_stays_a_replica() {
    let mut sim = Sim::new(3);
    sim.say("nothing that db-2 sends arrives at db-1 any more");
    sim.mute("db-2");
    settled(&mut sim, Phase::Healthy);
    sim.say("it arrives again");
    sim.unheard.clear();
    settled(&mut sim, Phase::Healthy);
    assert_transcript("partition_standby", &sim);
}

#[test]
fn standby_that_cannot_reach_the_primary_stays_without_a_replacement() {
    let mut sim = Sim::new(3);
    sim.say("nothing that db-2 and db-3 send arrives at db-1 any more");
    sim.mute("db-2");
    sim.mute("db-3");
    settled(&mut sim, Phase::Healthy);
    assert_transcript("partition_all_followers", &sim);
}

#[test]
fn broken_image_stops_at_the_first_replica_until_it_is_fixed() {
    let mut sim = Sim::new(3);
    sim.say("an image that cannot be pulled");
    sim.template("bad");
    sim.broken.insert("bad".into());
    settled(&mut sim, Phase::Healthy);
    assert_eq!(
        sim.pods.values().filter(|p| p.built_from == "bad").count(),
        1
    );
    sim.say("the container of the standby ends, and starts again");
    sim.crash("db-2");
    settled(&mut sim, Phase::Healthy);
    assert_ne!(sim.pods["db-2"].built_from, "bad", "{}", sim.text);
    sim.say("five minutes later");
    sim.pass(300_000);
    settled(&mut sim, Phase::Healthy);
    assert!(sim.text.contains("! RolloutStopped"), "{}", sim.text);
    sim.say("an image that works");
    sim.template("good");
    settled(&mut sim, Phase::Healthy);
    assert!(sim.pods.values().all(|pod| pod.built_from == "good"));
    assert_transcript("rollout_broken_image", &sim);
}

#[test]
fn rolling_update_waits_for_its_window_but_a_requested_restart_does_not() {
    let mut sim = Sim::new(3);
    sim.window(false);
    sim.say("the image changes outside a maintenance window");
    sim.template("2");
    settled(&mut sim, Phase::Healthy);
    assert!(sim.pods.values().all(|pod| pod.built_from != "2"));
    sim.say("a person orders the restart of the primary and of db-3");
    let primary = sim.primary();
    sim.order_restart(&[&primary, "db-3"]);
    settled(&mut sim, Phase::Healthy);
    sim.say("the window opens");
    sim.window(true);
    settled(&mut sim, Phase::Healthy);
    assert!(sim.pods.values().all(|pod| pod.built_from == "2"));
    assert_transcript("rollout_maintenance_window", &sim);
}

#[test]
fn cluster_scales_from_one_to_three_and_back() {
    let mut sim = Sim::new(1);
    sim.say("kubectl scale --replicas=3");
    sim.scale(3);
    settled(&mut sim, Phase::Healthy);
    sim.say("kubectl scale --replicas=1 with durability: Available");
    sim.scale(1);
    settled(&mut sim, Phase::Alone);
    assert_eq!((sim.pods.len(), sim.claims.len()), (1, 1));
    assert_transcript("scale", &sim);
}

#[test]
fn unschedulable_new_cluster_can_be_scaled_down() {
    let mut sim = Sim::begin(3, 2);
    settled(&mut sim, Phase::AwaitingNodes);
    sim.say("kubectl scale --replicas=2");
    sim.scale(2);
    settled(&mut sim, Phase::Healthy);
    assert_eq!((sim.pods.len(), sim.claims.len()), (2, 2), "{}", sim.text);
}

#[test]
fn surplus_primary_switches_over_before_it_is_removed() {
    let mut sim = Sim::new(3);
    sim.say("db-1 and db-2 are restarted until db-3 leads");
    for _ in 0..4 {
        if sim.primary() != "db-3" {
            let primary = sim.primary();
            sim.crash(&primary);
            sim.settle();
        }
    }
    sim.text.clear();
    let before = sim.primary();
    sim.say(&format!("kubectl scale --replicas=1 while {before} leads"));
    sim.scale(1);
    settled(&mut sim, Phase::Alone);
    assert_eq!(sim.primary(), "db-1");
    assert_transcript("scale_down_primary", &sim);
}

#[test]
fn all_pvcs_can_be_deleted_at_once_without_loss() {
    let mut sim = Sim::new(3);
    sim.say("kubectl delete pvc --all");
    for name in ["db-1", "db-2", "db-3"] {
        sim.delete_claim(name);
    }
    settled(&mut sim, Phase::Healthy);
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
        sim.say(&format!("the volume of {which} is lost"));
        sim.lose_volume(which);
        settled(&mut sim, Phase::Healthy);
        assert_eq!(sim.copies(), 3);
        assert_transcript(name, &sim);
    }
}

#[test]
fn node_on_a_deleted_host_is_replaced_once_others_are_in_sync() {
    let mut sim = Sim::new(3);
    sim.local_volumes = true;
    bind_volumes(&mut sim);
    sim.say("the host of the primary is gone, and its Node object is deleted");
    let host = sim.host_of(&sim.primary());
    sim.host(&host, Host::Gone);
    settled(&mut sim, Phase::Healthy);
    sim.say("a minute later");
    sim.pass(60_000);
    settled(&mut sim, Phase::Healthy);
    assert_eq!(sim.pods.len(), 3);
    assert_transcript("host_gone", &sim);
}

/// The host of a node is gone for good, and somebody has deleted its Node object.
fn lose_host(sim: &mut Sim, name: &str) {
    let host = sim.host_of(name);
    sim.host(&host, Host::Gone);
}

/// After a while these pods are offered to make room, and a person who deletes them gets three healthy nodes.
fn heals_when_room_is_made(sim: &mut Sim, pods: &[&str]) {
    sim.pass(standby_operator_core::limits::POD_STUCK_MS);
    sim.settle();
    let options =
        standby_operator_core::plan::plan(&sim.observe(), &mut sim.memory, sim.now).options;
    let offered = options.iter().filter(|one| one.action == "makeRoom");
    let offered: Vec<&String> = offered.flat_map(|one| &one.node).collect();
    assert_eq!(offered, pods, "{}", sim.text);
    for pod in pods {
        sim.delete_pod(pod);
    }
    sim.settle();
    sim.pass(60_000);
    settled(sim, Phase::Healthy);
    assert_eq!((sim.pods.len(), sim.copies()), (3, 3), "{}", sim.text);
}

#[test]
fn deleting_an_unneeded_pod_frees_a_host_for_a_wanted_one() {
    let mut sim = Sim::new(5);
    lose_host(&mut sim, "db-2");
    lose_host(&mut sim, "db-3");
    sim.settle();
    sim.pass(60_000);
    settled(&mut sim, Phase::Healthy);
    sim.say("kubectl scale --replicas=3, for the three hosts that are left");
    sim.scale(3);
    settled(&mut sim, Phase::ReplacingSynchronous);
    heals_when_room_is_made(&mut sim, &["db-5"]);
}

#[test]
fn deleting_unneeded_pods_frees_hosts_for_the_complete_nodes() {
    let mut sim = Sim::new(5);
    lose_host(&mut sim, "db-1");
    lose_host(&mut sim, "db-2");
    // Their pods are given up after a minute, and the new ones get another to start.
    for _ in 0..2 {
        sim.settle();
        sim.pass(60_000);
    }
    sim.scale(3);
    settled(&mut sim, Phase::FailoverBlocked);
    heals_when_room_is_made(&mut sim, &["db-4", "db-5"]);
}

#[test]
fn primary_that_lost_all_other_hosts_replaces_the_replica_before_the_standby() {
    let mut sim = Sim::new(3);
    bind_volumes(&mut sim);
    sim.say("the hosts of standby and replica are gone, and their Node objects are deleted");
    lose_host(&mut sim, "db-2");
    lose_host(&mut sim, "db-3");
    settled(&mut sim, Phase::ReplacingSynchronous);
    sim.say("a minute later");
    sim.pass(60_000);
    settled(&mut sim, Phase::Healthy);
    assert_eq!((sim.pods.len(), sim.copies()), (3, 3), "{}", sim.text);
    let deleted = |name: &str| sim.text.find(&format!("- delete claim {name}"));
    assert!(deleted("db-3") < deleted("db-2"), "{}", sim.text);
}

#[test]
fn lone_primary_gets_a_new_standby_when_the_other_host_is_gone() {
    let mut sim = Sim::new(2);
    sim.cluster.may_go_alone = true;
    bind_volumes(&mut sim);
    lose_host(&mut sim, "db-2");
    settled(&mut sim, Phase::Alone);
    sim.pass(60_000);
    settled(&mut sim, Phase::Healthy);
    assert_eq!((sim.pods.len(), sim.copies()), (2, 2), "{}", sim.text);
}

#[test]
fn lost_node_is_replaced_while_a_surplus_standby_awaits_removal() {
    let mut sim = Sim::new(3);
    bind_volumes(&mut sim);
    let host = sim.host_of("db-1");
    sim.say("the host of the primary is away");
    sim.host(&host, Host::Away);
    settled(&mut sim, Phase::Healthy);
    sim.say("kubectl scale --replicas=2");
    sim.scale(2);
    settled(&mut sim, Phase::ReplacingSynchronous);
    sim.say("the Node object of the host that is away is deleted");
    sim.host(&host, Host::Gone);
    sim.pass(60_000);
    settled(&mut sim, Phase::Healthy);
    assert_eq!((sim.pods.len(), sim.claims.len()), (2, 2), "{}", sim.text);
}

#[test]
fn pods_leave_a_cordoned_host_when_their_volumes_can_move() {
    let mut sim = Sim::new(3);
    let host = sim.host_of(&sim.primary());
    sim.say("kubectl cordon the host of the primary; volumes can move");
    sim.host(&host, |_| Host::Cordoned);
    settled(&mut sim, Phase::Healthy);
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
    sim.say("kubectl cordon the host of the primary; volumes cannot move");
    sim.host(&host, |_| Host::Cordoned);
    settled(&mut sim, Phase::Healthy);
    assert_ne!(sim.primary(), primary);
    assert_eq!(sim.pods.len(), 3);
    assert_transcript("cordon_local_volumes", &sim);
}

#[test]
fn drained_primary_switches_over() {
    let mut sim = Sim::new(3);
    let primary = sim.primary();
    let host = sim.host_of(&primary);
    sim.say("kubectl drain: cordoned, and its pod is evicted at once");
    sim.host(&host, |_| Host::Cordoned);
    sim.delete_pod(&primary);
    settled(&mut sim, Phase::Healthy);
    assert_transcript("drain", &sim);
}

#[test]
fn all_pods_can_be_deleted_at_once() {
    let mut sim = Sim::new(3);
    sim.say("kubectl delete pods --all");
    for name in ["db-1", "db-2", "db-3"] {
        sim.delete_pod(name);
    }
    settled(&mut sim, Phase::Healthy);
    assert_transcript("pods_deleted", &sim);
}

#[test]
fn cluster_recovers_when_the_zone_of_primary_and_standby_returns() {
    let mut sim = Sim::new(3);
    let (one, two) = (sim.host_of("db-1"), sim.host_of("db-2"));
    sim.say("the hosts of primary and standby are away");
    sim.host(&one, Host::Away);
    sim.host(&two, Host::Away);
    settled(&mut sim, Phase::Suspected);
    sim.say("they are back");
    sim.host(&one, |_| Host::Ready);
    sim.host(&two, |_| Host::Ready);
    settled(&mut sim, Phase::Healthy);
    assert_transcript("zone_lost", &sim);
}

#[test]
fn cluster_hibernates_and_resumes_without_loss() {
    let mut sim = Sim::new(3);
    sim.say("spec.hibernated: true");
    sim.cluster.hibernated = true;
    settled(&mut sim, Phase::Hibernated);
    assert_eq!((sim.pods.len(), sim.claims.len()), (0, 3));
    assert_eq!(sim.announced, None);
    let (epoch, written) = (sim.recorded.clone().map(|v| v.epoch), sim.acknowledged);
    sim.say("spec.hibernated: false");
    sim.cluster.hibernated = false;
    settled(&mut sim, Phase::Healthy);
    assert!(sim.recorded.clone().map(|v| v.epoch) > epoch);
    assert!(sim.acknowledged > written);
    assert_transcript("hibernate", &sim);
}

#[test]
fn interrupted_hibernation_resumes() {
    let mut sim = Sim::new(3);
    sim.cluster.hibernated = true;
    sim.turn();
    sim.turn();
    sim.cluster.hibernated = false;
    settled(&mut sim, Phase::Healthy);
}

/// A cluster of three that is deleted with its volumes kept, and made again with so many nodes.
fn adopted(instances: u32) -> Sim {
    let mut sim = Sim::new(3);
    sim.cluster.retain_volumes = true;
    sim.settle();
    sim.text.clear();
    sim.say("the cluster is deleted with deletionPolicy: Retain");
    sim.cluster.deleting = true;
    settled(&mut sim, Phase::Deleting);
    assert!(sim.claims.values().all(|claim| !claim.owned));
    let written = sim.acknowledged;
    sim.say(&format!(
        "Kubernetes collects the pods and the view; the name is used again, with {instances} nodes"
    ));
    sim.pods.clear();
    sim.recorded = None;
    sim.announced = None;
    sim.resource += 1;
    sim.cluster.had_view = false;
    sim.cluster.deleting = false;
    sim.scale(instances);
    sim.memory = standby_operator_core::memory::Tracker::default();
    settled(&mut sim, Phase::Healthy);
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
    assert_eq!((sim.pods.len(), sim.claims.len()), (2, 3));
    assert_transcript("adopt_fewer_nodes", &sim);
}

#[test]
fn larger_cluster_adds_new_volumes_to_the_retained_ones() {
    let sim = adopted(4);
    assert_eq!(sim.copies(), 4);
    assert_transcript("adopt_more_nodes", &sim);
}

#[test]
fn fenced_replica_does_not_replace_the_standby_during_an_update() {
    let mut sim = Sim::new(3);
    sim.say("db-3 is fenced, and the image changes");
    sim.cluster.requests.fenced.insert("db-3".into());
    sim.template("2");
    settled(&mut sim, Phase::Healthy);
    assert!(sim.pods.values().all(|pod| pod.built_from == "2"));
    assert_ne!(sim.primary(), "db-3");
    assert_transcript("rollout_fenced_replica", &sim);
}

#[test]
fn foreign_volume_is_refused_and_kept() {
    let mut sim = Sim::new(3);
    sim.say("db-3 comes back with the volume of another cluster");
    sim.crash("db-3");
    sim.pods.remove("db-3");
    let volume = "f0".repeat(8);
    sim.volumes.insert(
        volume.clone(),
        Volume {
            cluster: "another".into(),
            has: 99,
            ..Volume::default()
        },
    );
    sim.claims.get_mut("db-3").expect("it has a claim").volume = Some(volume.clone());
    settled(&mut sim, Phase::Healthy);
    sim.pass(600_000);
    settled(&mut sim, Phase::Healthy);
    assert!(sim.volumes.contains_key(&volume));
    assert_transcript("foreign_volume", &sim);
}

#[test]
fn pvcs_are_expanded_with_the_spec() {
    let mut sim = Sim::new(3);
    sim.say("storage.size: 2Gi");
    sim.cluster.desired.storage_bytes = 2 << 30;
    settled(&mut sim, Phase::Healthy);
    assert!(sim.claims.values().all(|claim| claim.bytes == 2 << 30));
    assert_transcript("pvc_expansion", &sim);
}
