//! Rolling updates, each with a transcript in `tests/snapshots/replay`.

use standby_api::reasons::Phase;

use crate::simulation::Sim;

#[test]
fn rolling_update_replaces_replicas_first_and_the_primary_last() {
    let mut sim = Sim::new(3);
    sim.note("the image changes");
    sim.set_image("2");
    sim.settle_in(Phase::Healthy);
    assert!(sim.pods.values().all(|pod| pod.image == "2"));
    sim.assert_transcript("rollout_three_nodes");
}

#[test]
fn five_nodes_are_updated_one_by_one() {
    let mut sim = Sim::new(5);
    sim.note("the image changes");
    sim.set_image("2");
    sim.settle_in(Phase::Healthy);
    assert!(sim.pods.values().all(|pod| pod.image == "2"));
    sim.assert_transcript("rollout_five_nodes");
}

#[test]
fn two_nodes_are_updated_without_a_spare_standby() {
    let mut sim = Sim::new(2);
    sim.note("the image changes");
    sim.set_image("2");
    sim.settle_in(Phase::Healthy);
    assert!(sim.pods.values().all(|pod| pod.image == "2"));
    sim.assert_transcript("rollout_two_nodes");
}

#[test]
fn single_node_is_updated_in_place() {
    let mut sim = Sim::new(1);
    sim.note("the image changes");
    sim.set_image("2");
    sim.settle_in(Phase::Alone);
    assert!(sim.pods.values().all(|pod| pod.image == "2"));
    sim.assert_transcript("rollout_single_node");
}

#[test]
fn broken_image_stops_at_the_first_replica_until_it_is_fixed() {
    let mut sim = Sim::new(3);
    sim.note("an image that cannot be pulled");
    sim.set_image("bad");
    sim.broken.insert("bad".into());
    sim.settle_in(Phase::Healthy);
    assert_eq!(sim.pods_with("bad").len(), 1);
    sim.note("the standby's container restarts");
    sim.crash("db-2");
    sim.settle_in(Phase::Healthy);
    assert_ne!(sim.pods["db-2"].image, "bad", "{}", sim.text);
    sim.note("five minutes later");
    sim.advance(300_000);
    sim.settle_in(Phase::Healthy);
    assert!(sim.text.contains("! RolloutStopped"), "{}", sim.text);
    sim.note("an image that works");
    sim.set_image("good");
    sim.settle_in(Phase::Healthy);
    assert!(sim.pods.values().all(|pod| pod.image == "good"));
    sim.assert_transcript("rollout_broken_image");
}

#[test]
fn rolling_update_waits_for_its_window_but_a_requested_restart_does_not() {
    let mut sim = Sim::new(3);
    sim.set_window(false);
    sim.note("the image changes outside a maintenance window");
    sim.set_image("2");
    sim.settle_in(Phase::Healthy);
    assert!(sim.pods.values().all(|pod| pod.image != "2"));
    sim.note("the administrator requests a restart of the primary and db-3");
    let primary = sim.primary();
    sim.request_restart(&[&primary, "db-3"]);
    sim.settle_in(Phase::Healthy);
    sim.note("the window opens");
    sim.set_window(true);
    sim.settle_in(Phase::Healthy);
    assert!(sim.pods.values().all(|pod| pod.image == "2"));
    sim.assert_transcript("rollout_maintenance_window");
}

#[test]
fn fenced_replica_does_not_replace_the_standby_during_an_update() {
    let mut sim = Sim::new(3);
    sim.note("db-3 is fenced, and the image changes");
    sim.request("fence", "db-3");
    sim.set_image("2");
    sim.settle_in(Phase::Healthy);
    assert!(sim.pods.values().all(|pod| pod.image == "2"));
    assert_ne!(sim.primary(), "db-3");
    sim.assert_transcript("rollout_fenced_replica");
}
