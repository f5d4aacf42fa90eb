use serde_json::json;
use standby_api::StandbyClusterStatus;

use super::*;
use crate::spec::validate::{Settings, validate};

fn object() -> StandbyCluster {
    serde_json::from_value(json!({
        "apiVersion": "standby.dev/v1alpha1", "kind": "StandbyCluster",
        "metadata": {"name": "db", "namespace": "shop", "uid": "u"},
        "spec": {"storage": {"size": "1Gi"}}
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
fn had_view_is_false_only_for_a_status_without_an_epoch() {
    let mut object = object();
    let cluster = validated(&object).expect("a valid spec");
    assert!(cluster_facts(&cluster, &object).had_view);
    for epoch in [None, Some(1)] {
        object.status.insert(StandbyClusterStatus::default()).epoch = epoch;
        assert_eq!(cluster_facts(&cluster, &object).had_view, epoch.is_some());
    }
}
