//! `spec.resources`: the amounts that it does not name.

use serde_json::{Value, json};
use standby_api::reasons::{EventReason, Phase};
use standby_operator_core::resources::pod::built_from;

use crate::simulation::Sim;

fn amounts(sim: &Sim) -> Value {
    json!(sim.desired_pod("db-1").spec.containers[0].resources)
}

#[test]
fn an_amount_that_is_not_named_follows_from_the_others_or_the_default() {
    let amounts_of = |cpu: &str, request: &str, limit: &str| json!({"requests": {"cpu": cpu, "memory": request}, "limits": {"memory": limit}});
    for (given, expected) in [
        (
            json!({"requests": {"cpu": "10m"}}),
            amounts_of("10m", "1Gi", "1Gi"),
        ),
        (
            json!({"requests": {"memory": "4Gi"}}),
            amounts_of("100m", "4Gi", "4Gi"),
        ),
        (
            json!({"requests": {"memory": "256Mi"}}),
            amounts_of("100m", "256Mi", "1Gi"),
        ),
        (
            json!({"limits": {"memory": "2Gi"}}),
            json!({"requests": {"cpu": "100m"}, "limits": {"memory": "2Gi"}}),
        ),
        // Patches of one amount of the stored default.
        (
            amounts_of("100m", "1Gi", "512Mi"),
            amounts_of("100m", "512Mi", "512Mi"),
        ),
        (
            amounts_of("100m", "2Gi", "1Gi"),
            amounts_of("100m", "2Gi", "2Gi"),
        ),
        (json!({}), json!({})),
    ] {
        let mut sim = Sim::with_spec(&json!({"storage": {"size": "1Gi"}, "resources": given}), 3);
        sim.step();
        assert_eq!(amounts(&sim), expected, "{given}");
    }
}

#[test]
fn a_cluster_of_the_last_release_keeps_its_pods_until_its_resources_are_edited() {
    let given = json!({"requests": {"memory": "64Mi"}});
    let mut sim = Sim::with_spec(&json!({"storage": {"size": "1Gi"}, "resources": given}), 5);
    sim.settle_in(Phase::Healthy);
    // That release has built and recorded the pods with just the named amounts.
    let mut released = (**sim.spec()).clone();
    released.pod.resources = sim.resource.spec.resources.clone();
    for pod in sim.pods.values_mut() {
        pod.built_from = built_from(&released);
    }
    let rollout = sim
        .resource
        .status
        .as_mut()
        .unwrap()
        .rollout
        .as_mut()
        .unwrap();
    rollout.last_healthy[0].spec["resources"] = given.clone();
    let mut has_warned = false;
    for loses_status in [false, false, true] {
        if loses_status {
            sim.resource.status.as_mut().unwrap().rollout = None;
        }
        sim.restart_operator();
        sim.settle_with(|sim| {
            has_warned |=
                (sim.events.iter()).any(|event| event.reason == EventReason::NoCpuRequest);
        });
        assert_eq!((sim.pod_deletions, amounts(&sim)), (0, given.clone()));
    }
    assert!(has_warned);

    sim.patch(&json!({"resources": {"requests": {"memory": "128Mi"}}}));
    sim.settle_in(Phase::Healthy);
    assert_eq!(amounts(&sim)["limits"]["memory"], "1Gi");
}
