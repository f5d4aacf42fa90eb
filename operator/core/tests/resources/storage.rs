//! Volume sizes and classes, scrubs and the number of standbys.

use serde_json::json;

use super::objects::{assert_refused, pod_with};

#[test]
fn settings_that_the_operator_applies_change_no_pod() {
    let spec = json!({
        "synchronousStandbys": 2,
        "failover": { "replaceSlowNodes": false },
        "scrub": { "interval": "1h", "bytesPerSecond": "1Mi" },
        "storage": { "size": "10Gi", "maxSize": "20Gi", "storageClassName": "fast" },
    });
    assert_eq!(pod_with(&spec, "db-1"), pod_with(&json!({}), "db-1"));
}

#[test]
fn a_small_group_with_large_volumes_is_valid_under_the_limits_of_its_cluster() {
    let spec = json!({
        "synchronousStandbys": 2,
        "storage": { "size": "10Gi", "maxSize": "20Gi" },
        "replicaGroups": [{ "name": "eu", "storage": { "size": "30Gi" } }],
    });
    assert_eq!(pod_with(&spec, "db-eu-1")["metadata"]["name"], "db-eu-1");
}

#[test]
fn bad_values_are_refused() {
    for (spec, expected) in [
        (json!({ "synchronousStandbys": 0 }), "between 1 and 2"),
        (
            json!({ "synchronousStandbys": 2, "instances": 2 }),
            "needs at least 3 nodes",
        ),
        (json!({ "scrub": { "interval": "59s" } }), "from 1m to"),
        (json!({ "scrub": { "bytesPerSecond": "8" } }), "64Ki"),
        (
            json!({ "storage": { "maxSize": "10G" } }),
            "spec.storage.maxSize must be",
        ),
    ] {
        assert_refused(&spec, expected);
    }
}
