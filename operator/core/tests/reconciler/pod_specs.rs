//! The last healthy pod spec: what the status preserves, and what is derived from existing pods.

use k8s_openapi::api::core::v1::Pod;
use serde_json::{Value, json};
use standby_api::{StandbyCluster, StandbyClusterStatus};
use standby_operator_core::model::{Action, cluster_facts};

use standby_operator_core::resources::pod::{built_from, pod};
use standby_operator_core::spec::last_healthy::Revision;
use standby_operator_core::spec::validate::{Settings, ValidatedCluster, validate};

use super::driver::Driver;
use crate::simulation::operator::{resource, settings, valid_spec};
use crate::support::{ObservationExt, healthy_view};

fn validated(resource: &StandbyCluster, image: &str) -> ValidatedCluster {
    let settings = Settings {
        node_image: image.into(),
        ..settings()
    };
    validate(resource, &settings, None).expect("a valid spec")
}

/// A new leader, whose node image is `node:1`, after its first pass over pods with this hash and image.
fn first_pass(
    resource: &StandbyCluster,
    hash: &str,
    image: &str,
) -> (Driver, StandbyClusterStatus) {
    let mut driver = Driver::without_spec();
    driver.load(resource, None);
    let cluster = driver.operator.reconciler.spec().cluster().expect("a spec");
    driver.world.cluster.desired = cluster_facts(cluster, resource).desired;
    for serial in 1..=3 {
        let pod = driver.world.pod_of(serial);
        (pod.built_from, pod.image) = (Some(hash.into()), Some(image.into()));
    }
    driver.start();
    driver.view_read(&healthy_view(), "41");
    let status = driver.update_status();
    (driver, status)
}

fn upgrade_state(status: StandbyClusterStatus) -> String {
    let upgrade = status.rollout.and_then(|rollout| rollout.upgrade);
    upgrade.expect("an upgrade").state
}

fn recreated_pod(driver: &Driver) -> Pod {
    let cluster = driver.operator.reconciler.spec().cluster().expect("a spec");
    pod(cluster.at(Revision::LastHealthy), "db-2")
}

/// Specs with the hashes of their pods, those of the groups last, and with `status.rollout.lastHealthy`.
/// Running clusters have these, so a change would restart their pods or lose what they fall back to.
fn released() -> Vec<Value> {
    serde_json::from_str(include_str!("released_pod_specs.json")).expect("JSON")
}

#[test]
fn the_pod_hashes_and_the_stored_specs_are_those_of_the_last_release() {
    let describe = |case: &Value| {
        let resource = resource("c0ffee", &case["spec"]);
        let cluster = validated(&resource, "node:1");
        let all = [&cluster].into_iter().chain(&cluster.groups);
        let hashes: Vec<String> = all.map(built_from).collect();
        let (_, status) = first_pass(&resource, &hashes[0], "node:1");
        let stored = status.rollout.expect("a rollout status").last_healthy;
        json!({"spec": case["spec"], "hashes": hashes, "lastHealthy": stored})
    };
    let actual: Vec<Value> = released().iter().map(describe).collect();
    assert!(actual == released(), "{}", json!(actual));
}

#[test]
fn a_spec_that_the_last_release_stored_gives_pods_their_old_hash() {
    for case in released() {
        let interface = case["spec"]["interface"].as_str().unwrap_or("Etcd");
        let edited = json!({"interface": interface, "storage": {"size": "1Gi"}, "image": "wrong"});
        let mut edited = resource("c0ffee", &edited);
        let rollout = json!({"lastHealthy": case["lastHealthy"]});
        edited.status.get_or_insert_default().rollout =
            serde_json::from_value(rollout).expect("a rollout status");
        let hash = case["hashes"][0].as_str().expect("a hash");
        let (driver, status) = first_pass(&edited, hash, "node:1");
        let annotations = recreated_pod(&driver).metadata.annotations;
        assert_eq!(
            annotations.expect("annotations")["standby.dev/built-from"],
            hash
        );
        assert_eq!(json!(status)["rollout"]["lastHealthy"], case["lastHealthy"]);
    }
}

#[test]
fn the_pods_of_a_replica_cluster_have_the_hash_of_the_last_release() {
    let mut cluster = validated(&resource("c0ffee", &released()[0]["spec"]), "node:1");
    let home = json!({"clusterId": "home", "site": "eu", "endpoints": ["home:2390"], "secretName": "site"});
    cluster.sites.replica_of = serde_json::from_value(home).expect("a home site");
    cluster.never_promoted = true;
    assert_eq!(built_from(&cluster), "1-9a9c792e40963867");
}

#[test]
fn a_new_leader_builds_the_last_healthy_pod_from_the_status() {
    let samples = [
        include_str!("../../../../docs/samples/full.yaml"),
        include_str!("../../../../docs/samples/zeo.yaml"),
    ];
    for sample in samples {
        let mut spec = serde_yaml::from_str::<Value>(sample).expect("YAML")["spec"].take();
        spec["tls"]["serverSecret"] = json!({"name": "server"});
        spec["tls"]["clientCaSecret"] = json!({"name": "clients"});
        spec["reads"] = json!("Leased");
        spec.as_object_mut().expect("an object").remove("replicaOf");
        let old = resource("c0ffee", &spec);
        let healthy = validated(&old, "node:1");
        let (_, status) = first_pass(&old, &built_from(&healthy), "node:1");

        let wrong = json!({"interface": spec["interface"].as_str().unwrap_or("Etcd"),
            "storage": {"size": "1Gi"}, "image": "wrong", "feed": spec["feed"]});
        let mut new = resource("c0ffee", &wrong);
        new.status = serde_json::from_value(json!(status)).expect("a status");
        let (driver, _) = first_pass(&new, &built_from(&healthy), "node:1");
        assert_eq!(recreated_pod(&driver), pod(&healthy, "db-2"));
    }
}

#[test]
fn pods_without_a_recorded_spec_keep_their_image_until_the_cluster_has_a_slot() {
    let resource = resource("c0ffee", &valid_spec());
    // The image that the pods were created with, and what a webhook made of it.
    for (created, rewritten) in [("node:1", "mirror/node:1"), ("node:0", "node:0")] {
        let hash = built_from(&validated(&resource, created));
        let (driver, status) = first_pass(&resource, &hash, rewritten);
        let mut actions = driver.offered.iter().flatten();
        assert!(
            !actions.any(|planned| matches!(planned.action, Action::DeletePod { .. })),
            "{created}"
        );
        let pod = json!(recreated_pod(&driver));
        assert_eq!(pod["spec"]["containers"][0]["image"], created);
        assert_eq!(
            pod["metadata"]["annotations"]["standby.dev/built-from"],
            hash
        );
        let upgrade = status.rollout.expect("a rollout status").upgrade;
        assert_eq!(upgrade.is_some(), created != "node:1");
        assert_eq!(
            driver.operator.reconciler.awaits_slot(),
            created != "node:1"
        );
    }
}

#[test]
fn no_spec_is_derived_from_pods_that_differ_in_more_than_their_image() {
    let (_, status) = first_pass(&resource("c0ffee", &valid_spec()), "1-other", "node:0");
    assert_eq!(status.rollout.unwrap_or_default().last_healthy, []);
}

#[test]
fn a_cluster_with_an_untried_edit_takes_no_slot() {
    let mut spec = valid_spec();
    let old = resource("c0ffee", &spec);
    let hash = built_from(&validated(&old, "node:0"));
    let (_, status) = first_pass(&old, &hash, "node:0");
    spec["imagePullPolicy"] = json!("Never");
    let mut edited = resource("c0ffee", &spec);
    edited.status = Some(status);
    let (driver, status) = first_pass(&edited, &hash, "node:0");
    assert_eq!(upgrade_state(status), "Deferred");
    assert!(!driver.operator.reconciler.awaits_slot());
}

#[test]
fn pods_on_cordoned_hosts_do_not_keep_the_slot() {
    let resource = resource("c0ffee", &valid_spec());
    let [old, new] = ["node:0", "node:1"].map(|image| built_from(&validated(&resource, image)));
    for (updated, state) in [(2, "Soaking"), (0, "Deferred")] {
        let (mut driver, _) = first_pass(&resource, &old, "node:0");
        let wall = driver.operator.moment().wall;
        driver.operator.reconciler.on_admission(Ok(()), wall);
        let world = &mut driver.world;
        world.cluster.desired.built_from.clone_from(&new);
        (1..=updated).for_each(|serial| world.pod_of(serial).built_from = Some(new.clone()));
        for serial in updated + 1..=3 {
            world.pod_of(serial).cordoned = true;
            world.pvc_of(serial).bound_to_host = Some(format!("host-{serial}"));
        }
        driver.start();
        assert_eq!(upgrade_state(driver.update_status()), state);
    }
}
