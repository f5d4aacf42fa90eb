use serde_json::json;
use standby_api::v1alpha1::{StandbyClusterSpec, StandbyClusterStatus};

use super::*;
use crate::spec::validate::{Settings, validate};

fn object(deletion_policy: &str, instances: i32) -> StandbyCluster {
    let storage = json!({"size": "1Gi", "deletionPolicy": deletion_policy});
    serde_json::from_value(json!({
        "apiVersion": "standby.dev/v1alpha1", "kind": "StandbyCluster",
        "metadata": {"name": "db", "namespace": "shop", "uid": "u"},
        "spec": {"instances": instances, "storage": storage}
    }))
    .expect("a StandbyCluster")
}

fn validated(object: &StandbyCluster) -> Option<ValidatedCluster> {
    let settings = Settings {
        node_image: "node:1".into(),
        operator_namespace: "operators".into(),
        version: "0.1.0".into(),
        ..Settings::default()
    };
    validate(object, &settings, None).ok()
}

#[test]
fn volumes_are_retained_if_the_last_valid_or_the_current_spec_says_so() {
    let deleting = validated(&object("Delete", 3)).expect("a valid spec");
    assert!(!cluster_facts(&deleting, &object("Delete", 3)).retain_volumes);
    let invalid = object("Retain", 99);
    assert!(validated(&invalid).is_none());
    assert!(cluster_facts(&deleting, &invalid).retain_volumes);
    let unparsable = StandbyCluster::new("db", StandbyClusterSpec::for_unread());
    assert!(cluster_facts(&deleting, &unparsable).retain_volumes);
    let retaining = validated(&object("Retain", 3)).expect("a valid spec");
    assert!(cluster_facts(&retaining, &object("Delete", 99)).retain_volumes);
}

#[test]
fn had_view_is_false_only_for_a_status_without_an_epoch() {
    let mut object = object("Delete", 3);
    let cluster = validated(&object).expect("a valid spec");
    assert!(cluster_facts(&cluster, &object).had_view);
    for epoch in [None, Some(1)] {
        object.status.insert(StandbyClusterStatus::default()).epoch = epoch;
        assert_eq!(cluster_facts(&cluster, &object).had_view, epoch.is_some());
    }
}
