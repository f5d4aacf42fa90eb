//! The objects of replica groups, and the validation of `spec.replicaGroups`.

use serde_json::{Value, json};
use standby_api::{NodeRole, names};
use standby_operator_core::model::cluster_facts;
use standby_operator_core::resources::endpoint_slice::{Family, Target};
use standby_operator_core::resources::group::group_objects;
use standby_operator_core::resources::{meta, network_policy, pod, pvc};
use standby_operator_core::spec::groups::member_of;
use standby_operator_core::spec::validate::{validate, validate_for_failover};

use super::objects::{resource, settings, valid};
use crate::support::assert_snapshot;

fn with_groups(groups: &Value) -> Value {
    json!({
        "storage": { "size": "1Gi", "storageClassName": "fast" },
        "resources": { "requests": { "cpu": "1" } },
        "placement": { "nodeSelector": { "site": "home" } },
        "replicaGroups": groups,
    })
}

fn two_groups() -> Value {
    with_groups(&json!([
        { "name": "eu", "instances": 3, "storage": { "size": "2Gi" },
          "placement": { "nodeSelector": { "site": "eu" } } },
        { "name": "near", "promotion": "Candidate" },
    ]))
}

fn yaml(object: &impl serde::Serialize) -> String {
    serde_yaml::to_string(object).expect("the object serializes")
}

#[test]
fn objects_of_a_group_match_their_snapshot() {
    let cluster = valid(&two_groups());
    let target = Target {
        pod: "db-eu-1".into(),
        address: [10, 0, 0, 11].into(),
        host: Some("host-11".into()),
        zone: Some("eu".into()),
        role: NodeRole::Replica,
        readable: true,
    };
    let objects = group_objects(&cluster.groups[0], &[Family::V4], &[target], Some(2));
    let documents = [
        yaml(&pod::pod(&cluster, "db-eu-1")),
        yaml(&pvc::volume_claim(&cluster, "db-eu-1", 0)),
        yaml(&objects.service),
        yaml(&objects.slices[0]),
        yaml(&objects.budget),
        yaml(&objects.policy),
        yaml(&network_policy::network_policy(&cluster)),
    ];
    assert_snapshot("resources", "group", &documents.join("---\n"));
}

#[test]
fn adding_or_scaling_a_group_changes_no_other_pod() {
    let before = valid(&with_groups(&json!([])));
    let after = valid(&two_groups());
    assert_eq!(pod::pod(&before, "db-1"), pod::pod(&after, "db-1"));
    let mut scaled = two_groups();
    scaled["replicaGroups"][0]["instances"] = json!(5);
    scaled["placement"] = json!({});
    assert_eq!(
        pod::pod(&after, "db-eu-1"),
        pod::pod(&valid(&scaled), "db-eu-1")
    );
}

#[test]
fn candidate_group_shares_the_selectors_of_the_cluster() {
    let cluster = valid(&two_groups());
    let facts = cluster_facts(&cluster, &resource("db", &two_groups()));
    assert_eq!(facts.wanted, ["db-1", "db-2", "db-3", "db-near-1"]);
    let pod = pod::pod(&cluster, "db-near-1");
    assert!(!yaml(&pod).contains("--never-promote"));
    let labels = pod.metadata.labels.expect("labels");
    assert_eq!(labels[names::LABEL_GROUP], "near");
    for (key, value) in meta::selector_labels("db") {
        assert_eq!(labels[&key], value);
    }
    assert_eq!(
        group_objects(&cluster.groups[1], &[Family::V4], &[], None).policy,
        None
    );
}

#[test]
fn node_of_a_removed_group_is_not_forced_onto_the_hosts_of_the_cluster() {
    let cluster = valid(&with_groups(&json!([])));
    let spec = pod::pod(&cluster, "db-near-1").spec.expect("a spec");
    assert_eq!(spec.node_selector, None);
}

#[test]
fn zeo_group_has_its_own_recovery_and_the_read_only_port() {
    let mut spec = with_groups(&json!([{ "name": "eu", "recovery": "Fast" }]));
    spec["interface"] = json!("Zeo");
    let cluster = valid(&spec);
    assert!(yaml(&pod::pod(&cluster, "db-eu-1")).contains("--zeo-recovery=fast"));
    assert!(yaml(&pod::pod(&cluster, "db-1")).contains("--zeo-recovery=full"));
    let objects = group_objects(&cluster.groups[0], &[Family::V4], &[], None);
    let port = objects.slices[0].ports.as_ref().expect("ports")[0].port;
    assert_eq!(port, cluster.profile().read_only_port.map(i32::from));
}

#[test]
fn each_bad_group_gets_one_error_that_names_the_field() {
    let nine = |name| json!({ "name": name, "instances": 9 });
    let seven: Vec<Value> = ('a'..='g').map(|name| json!({ "name": name })).collect();
    let exceeding = json!({ "requests": { "cpu": "2" }, "limits": { "cpu": "1" } });
    for (groups, expected) in [
        (
            json!([{ "name": "eu" }, { "name": "eu" }]),
            "\"eu\" is used twice",
        ),
        (
            json!([{ "name": "a234567890123456" }]),
            "at most 15 characters",
        ),
        (json!([{ "name": "1" }]), "must start with a letter"),
        (
            json!(seven),
            "the number of spec.replicaGroups must be between 0 and 6",
        ),
        (
            json!([nine("a"), nine("b"), nine("c"), { "name": "d" }]),
            "1 and 30, was 31",
        ),
        (
            json!([{ "name": "a", "instances": 7, "promotion": "Candidate" }]),
            "1 and 9, was 10",
        ),
        (
            json!([{ "name": "eu", "instances": 0 }]),
            "[eu]: instances must be between 1 and 9",
        ),
        (
            json!([{ "name": "eu", "recovery": "Fast" }]),
            "[eu]: recovery needs spec.interface: Zeo",
        ),
        (
            json!([{ "name": "eu", "storage": { "size": "1Mi" } }]),
            "[eu]: storage.size must be",
        ),
        (
            json!([{ "name": "eu", "resources": exceeding }]),
            "[eu]: resources: requests.cpu",
        ),
    ] {
        let object = resource("db", &with_groups(&groups));
        let error = validate(&object, &settings(), None).expect_err(expected);
        assert_eq!(error.0.len(), 1, "{error}");
        assert!(error.to_string().contains(expected), "{error}");
    }
}

#[test]
fn invalid_spec_reports_an_inherited_error_once_and_keeps_its_groups() {
    let mut spec = two_groups();
    spec["podMetadata"] = json!({ "labels": { "standby.dev/x": "y" } });
    let object = resource("db", &spec);
    let error = validate(&object, &settings(), None).expect_err("a reserved label");
    assert_eq!(error.0.len(), 1, "{error}");
    let salvaged = validate_for_failover(&object, &settings(), None, 3).expect("a partial spec");
    assert!(salvaged.for_node("db-eu-2").never_promoted);
}

#[test]
fn member_names_are_unambiguous() {
    assert_eq!(member_of("db", "db-eu-1-2"), Some(("eu-1", 2)));
    for name in [
        "db-1", "db-1-2", "db-eu-0", "db-eu-01", "db-eu-ro", "dbx-eu-1",
    ] {
        assert_eq!(member_of("db", name), None, "{name}");
    }
}
