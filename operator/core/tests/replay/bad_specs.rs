//! Specs whose pods never start, or that the API server refuses.

use standby_api::reasons::Phase;

use crate::simulation::operator::IMAGE;
use crate::simulation::{Host, Sim};

impl Sim {
    fn with_bad_image(instances: i32) -> Self {
        let mut sim = Self::new(instances);
        sim.note("an image that cannot be pulled");
        sim.broken.insert("bad".into());
        sim.set_image("bad");
        sim.settle();
        sim
    }
}

#[test]
fn only_the_pod_under_trial_gets_a_wrong_image() {
    let mut sim = Sim::with_bad_image(3);
    for (node, is_new_leader) in [("db-2", false), ("db-1", true), ("db-3", true)] {
        if is_new_leader {
            sim.restart_operator();
        }
        sim.delete_pod(node);
        assert!(sim.takes_writes(), "{}", sim.text);
        assert_eq!(sim.pods_with("bad"), ["db-3"], "{}", sim.text);
    }
    sim.scale(4);
    sim.settle_in(Phase::Healthy);
    assert_eq!((sim.pods_with("bad").len(), sim.copies()), (1, 3));
}

#[test]
fn a_refused_template_deletes_nothing_and_delays_no_repair() {
    for instances in [2, 3] {
        let mut sim = Sim::new(instances);
        let uids =
            |sim: &Sim| -> Vec<String> { sim.pods.values().map(|pod| pod.uid.clone()).collect() };
        let before = uids(&sim);
        sim.refused.insert("refused".into());
        sim.set_image("refused");
        for _ in 0..100 {
            sim.step();
        }
        assert_eq!(
            (uids(&sim), sim.writes.blocked),
            (before, 0),
            "{}",
            sim.text
        );
        sim.delete_pod("db-2");
        assert!(sim.takes_writes(), "{}", sim.text);
        sim.set_class(Some("fast"));
        sim.settle();
        assert_eq!(
            sim.pvcs["db-1"].class.is_some(),
            instances == 3,
            "{}",
            sim.text
        );
        sim.set_image("good");
        sim.settle_in(Phase::Healthy);
        assert_eq!(sim.pods_with("good").len(), sim.pods.len(), "{}", sim.text);
    }
}

#[test]
fn a_trial_that_stops_writes_is_rolled_back_and_repeated_only_on_request() {
    for instances in [1, 2] {
        let mut sim = Sim::with_bad_image(instances);
        assert!(!sim.takes_writes());
        sim.note("a minute later");
        sim.advance(60_000);
        assert!(sim.takes_writes(), "{}", sim.text);
        sim.note("an hour later, under a new operator");
        let blocked = sim.writes.blocked;
        sim.restart_operator();
        sim.advance(3_600_000);
        sim.settle();
        assert_eq!(
            (sim.pods_with("bad").len(), sim.writes.blocked),
            (0, blocked)
        );
        sim.note("the image has been pushed, and a restart is requested");
        sim.broken.clear();
        sim.request_restart(&[&format!("db-{instances}")]);
        sim.settle();
        assert_eq!(sim.pods_with("bad").len(), sim.pods.len(), "{}", sim.text);
        if instances == 2 {
            sim.assert_transcript("rollout_rolled_back");
        }
    }
}

#[test]
fn a_trial_is_rolled_back_once_a_second_failure_stops_writes() {
    let mut sim = Sim::with_bad_image(3);
    sim.local_volumes = true;
    sim.advance(3_600_000);
    sim.settle_in(Phase::Healthy);
    assert_eq!(sim.pods_with("bad"), ["db-3"]);
    sim.set_host(&sim.host_of("db-2"), Host::Down);
    assert!(sim.takes_writes(), "{}", sim.text);
    assert_eq!(sim.pods_with("bad").len(), 0);
}

#[test]
fn a_corrected_spec_replaces_pods_whose_last_healthy_spec_has_stopped_working() {
    let mut sim = Sim::new(3);
    sim.set_window(false);
    sim.broken.insert(IMAGE.into());
    for node in ["db-1", "db-2", "db-3"] {
        sim.delete_pod(node);
    }
    assert!(!sim.takes_writes());
    sim.advance(60_000);
    sim.set_image("good");
    assert!(sim.takes_writes(), "{}", sim.text);
    assert_eq!(sim.pods_with("good").len(), 3, "{}", sim.text);
}

#[test]
fn a_pod_that_is_refused_only_after_its_dry_run_ends_the_trial() {
    let mut sim = Sim::new(2);
    sim.set_image("large");
    sim.step();
    sim.refused.insert("large".into());
    sim.step();
    // As with a quota, every dry run would pass.
    sim.refused.clear();
    assert!(sim.takes_writes(), "{}", sim.text);
    assert_eq!(sim.text.matches("- delete pod").count(), 1, "{}", sim.text);
    assert!(sim.last.contains("! RolloutStopped"), "{}", sim.text);
}

#[test]
fn a_group_waits_for_the_trial_of_its_cluster() {
    let mut sim = Sim::with_group();
    sim.broken.insert("bad".into());
    sim.set_image("bad");

    sim.settle_in(Phase::Healthy);
    sim.delete_pod("db-eu-2");
    sim.settle_in(Phase::Healthy);
    assert_eq!(sim.pods_with("bad"), ["db-3"], "{}", sim.text);
}
