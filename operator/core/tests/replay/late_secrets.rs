//! What Helm and Flux read while a new cluster lacks a Secret, and while it hibernates.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use serde_json::json;
use standby_operator_core::limits::LATE_SECRET_MS;

use crate::simulation::{STEP_MS, Sim};
use crate::support::manual_sections;

const MISSING: &str = "spec.tls.serverSecret: Secret late does not exist";

fn created() -> Sim {
    let mut sim = Sim::create(3, 3);
    sim.resource.metadata.creation_timestamp = Some(Time(sim.operator.moment().wall));
    sim.missing_secrets.insert("late".into());
    sim
}

fn name_secret(sim: &mut Sim) {
    sim.patch(&json!({"tls": {"serverSecret": {"name": "late"}}}));
}

#[track_caller]
fn run_unstalled(sim: &mut Sim, millis: u64) {
    for _ in 0..millis / STEP_MS {
        sim.step();
        assert_eq!(
            sim.condition("Stalled"),
            "False/Progressing",
            "{}",
            sim.text
        );
    }
}

#[track_caller]
fn assert_reports(sim: &mut Sim, condition: &str) {
    for _ in 0..10_000 / STEP_MS {
        sim.step();
    }
    assert_eq!(
        sim.condition(condition),
        "True/ObjectRefused",
        "{}",
        sim.text
    );
    assert!(sim.find_condition(condition).message.contains(MISSING));
}

#[test]
fn a_new_cluster_waits_for_a_late_secret() {
    let mut sim = created();
    name_secret(&mut sim);
    run_unstalled(&mut sim, 100_000);
    assert_reports(&mut sim, "Reconciling");
    sim.missing_secrets.clear();
    run_unstalled(&mut sim, 100_000);
    assert_eq!(sim.condition("Ready"), "True/ClusterIsReady");
    assert_eq!(sim.condition("Reconciling"), "False/Steady");
}

#[test]
fn no_restart_of_the_operator_prolongs_the_wait() {
    let mut sim = created();
    name_secret(&mut sim);
    for _ in 0..2 {
        run_unstalled(&mut sim, LATE_SECRET_MS / 2 - 2_000);
        sim.restart_operator();
    }
    assert_reports(&mut sim, "Stalled");
    assert_eq!(sim.condition("Reconciling"), "False/Steady");
    sim.restart_operator();
    assert_reports(&mut sim, "Stalled");
}

#[test]
fn a_cluster_that_has_started_stalls_at_once() {
    let mut sim = created();
    run_unstalled(&mut sim, 30_000);
    name_secret(&mut sim);
    assert_reports(&mut sim, "Stalled");
}

#[test]
fn the_manuals_health_check_names_the_reason_of_a_hibernated_cluster() {
    let mut sim = created();
    sim.settle();
    sim.edit().hibernated = true;
    sim.settle();
    assert_eq!(sim.condition("Reconciling"), "False/Steady");
    let ready = sim.find_condition("Ready");
    let test = format!("c.reason == '{}'", ready.reason);
    assert!(manual_sections(&["Flux"]).contains(&test), "{ready:?}");
}
