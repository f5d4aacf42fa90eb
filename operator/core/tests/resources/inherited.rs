//! `spec.inheritedMetadata`, and the keys that are reserved.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde_json::{Value, json};
use standby_core::lineage::Origin;
use standby_operator_core::resources::inherited::{self, Existing};
use standby_operator_core::resources::{backup, meta, pod, pvc, relay};
use standby_operator_core::spec::validate::{ValidatedCluster, validate_for_failover};

use super::objects::{assert_refused, resource, settings, spec_with, valid_with};

const PART_OF: &str = "app.kubernetes.io/part-of";

/// A cluster with backups and a relay.
fn inheriting(metadata: &Value) -> ValidatedCluster {
    let store = json!({"url": "s3://backups", "credentialsSecret": {"name": "keys"}});
    valid_with(&json!({"inheritedMetadata": metadata, "relay": {}, "backup": {"store": store}}))
}

fn patched(cluster: &ValidatedCluster, object: &ObjectMeta, existing: Existing) -> ObjectMeta {
    let mut stored = json!(object);
    let patch = inherited::patch(cluster, object, existing).expect("a change");
    json_patch::merge(&mut stored, &patch);
    let stored = serde_json::from_value(stored).expect("metadata");
    assert_eq!(inherited::patch(cluster, &stored, existing), None);
    stored
}

#[test]
fn keys_are_added_changed_and_removed_beside_those_of_other_tools() {
    let plain = inheriting(&Value::Null);
    let mut original = pvc::volume_claim(&plain, "db-1", 0).metadata;
    let labels = original.labels.as_mut().unwrap();
    labels.insert("velero.io/restore-name".into(), "r".into());
    assert_eq!(inherited::patch(&plain, &original, Existing::Replace), None);

    let first =
        inheriting(&json!({"labels": {PART_OF: "shop", "a": ""}, "annotations": {"b": "1"}}));
    let stored = patched(&first, &original, Existing::Replace);
    assert_eq!(json!(stored)["labels"][PART_OF], "shop");
    assert_eq!(json!(stored)["annotations"]["b"], "1");
    let mut created = original.clone();
    inherited::add(&first, &mut created);
    assert_eq!(created, stored);

    let second = inheriting(&json!({"labels": {PART_OF: "bank"}}));
    let stored = patched(&second, &stored, Existing::Replace);
    assert_eq!(json!(stored)["labels"][PART_OF], "bank");
    assert_eq!(json!(stored)["labels"].get("a"), None);
    assert_eq!(json!(stored)["annotations"].get("b"), None);
    assert_eq!(patched(&plain, &stored, Existing::Replace), original);
}

#[test]
fn pod_metadata_wins_but_a_label_set_by_hand_on_a_pvc_does_not() {
    let mut cluster = valid_with(&json!({
        "podMetadata": {"labels": {PART_OF: "pods"}},
        "inheritedMetadata": {"labels": {PART_OF: "all", "team": "shop"}},
    }));
    let built = pod::pod(&cluster, "db-1").metadata;
    let taken_over = patched(&cluster, &built, Existing::Replace);
    assert_eq!(json!(taken_over)["labels"][PART_OF], "all");
    let stored = patched(&cluster, &built, Existing::Keep);
    assert_eq!(json!(stored)["labels"][PART_OF], "pods");
    cluster.inherited.labels.clear();
    assert_eq!(patched(&cluster, &stored, Existing::Keep), built);
}

#[test]
fn an_edited_list_removes_none_of_the_operators_keys() {
    let cluster = inheriting(&Value::Null);
    let built = pvc::volume_claim(&cluster, "db-1", 0).metadata;
    let own = json!({"labels": ["standby.dev/cluster"], "annotations": ["standby.dev/cluster-id"]});
    for list in [own.to_string(), "not JSON".to_owned()] {
        let mut edited = built.clone();
        let annotations = edited.annotations.as_mut().unwrap();
        annotations.insert("standby.dev/inherited".into(), list);
        assert_eq!(patched(&cluster, &edited, Existing::Replace), built);
    }
}

#[test]
fn no_hash_changes_and_templates_have_the_metadata() {
    let plain = inheriting(&Value::Null);
    let labeled = inheriting(&json!({"labels": {"team": "shop"}, "annotations": {"a": "b"}}));
    assert_eq!(pod::built_from(&plain), pod::built_from(&labeled));
    let archive = plain.backups.archive.as_ref().unwrap();
    let archiver = |cluster| backup::archiver(cluster, archive, None, &Origin::default());
    assert_eq!(archiver(&plain), archiver(&labeled));

    let verifier =
        |cluster| backup::verification(cluster, archive, jiff::Timestamp::UNIX_EPOCH, 0).pod;
    assert_eq!(verifier(&plain).metadata, verifier(&labeled).metadata);
    let volumes = verifier(&labeled).spec.unwrap().volumes.unwrap();
    let volume = volumes.into_iter().find_map(|volume| volume.ephemeral);
    assert_eq!(
        json!(volume)["volumeClaimTemplate"]["metadata"]["labels"]["team"],
        "shop"
    );
    let relays = json!(relay::daemon_set(&labeled));
    assert_eq!(
        relays["spec"]["template"]["metadata"]["labels"]["team"],
        "shop"
    );
}

#[test]
fn part_of_is_accepted_everywhere_and_reaches_the_archiver() {
    let metadata = json!({"labels": {PART_OF: "shop"}});
    let cluster = valid_with(&json!({
        "inheritedMetadata": metadata,
        "podMetadata": metadata,
        "services": {"readWrite": metadata},
        "relay": {"podTemplate": {"metadata": metadata}},
        "backup": {"store": {"url": "s3://backups", "credentialsSecret": {"name": "keys"}}},
    }));
    let archiver = backup::archiver(
        &cluster,
        cluster.backups.archive.as_ref().unwrap(),
        None,
        &Origin::default(),
    );
    assert_eq!(json!(archiver.pod)["metadata"]["labels"][PART_OF], "shop");
}

#[test]
fn the_operators_keys_are_refused() {
    let own = meta::instance_labels(&inheriting(&Value::Null), "db-1");
    let routing = [
        "service.kubernetes.io/headless",
        "kubernetes.io/service-name",
    ];
    for key in own.keys().map(String::as_str).chain(routing) {
        let spec = json!({"inheritedMetadata": {"labels": {key: "x"}}});
        assert_refused(&spec, &format!("labels: {key:?} is set by the operator"));
    }
}

#[test]
fn malformed_entries_are_refused_and_kept_from_a_failover() {
    let long = "x".repeat(64);
    for (kind, key, value, expected) in [
        ("labels", "team", "a b", "has the value \"a b\""),
        ("labels", "team", "a-", "has the value"),
        ("labels", "a/b/c", "x", "has the key \"a/b/c\""),
        ("labels", "", "x", "has the key"),
        ("annotations", "/a", "x", "annotations has the key"),
        ("annotations", "a_b/c", "x", "has the key"),
        ("annotations", &long, "x", "has the key"),
    ] {
        let spec = json!({"inheritedMetadata": {kind: {key: value, "good": "1"}}});
        assert_refused(&spec, expected);
        let object = resource("db", &spec_with(&spec));
        let partial = validate_for_failover(&object, &settings(), None, 3).unwrap();
        assert_eq!(json!(partial.inherited), json!({kind: {"good": "1"}}));
    }
}
