use serde_json::{Value, json};

use super::*;

const TIME: &str = "2026-12-01T09:30:00Z";

fn scratch() -> Value {
    json!({
        "metadata": {
            "name": "copy",
            "generation": 1,
            "labels": {LABEL_SCRATCH: "copy"},
            "annotations": {ANNOTATION_EXPIRES_AT: TIME, names::ANNOTATION_PAUSED: "false"},
        },
        "spec": {
            "instances": 1, "storage": {"size": "1Gi"}, "backup": null, "deletionProtection": false,
            "bootstrap": {"restore": {"store": {"url": "s3://b"}}},
        },
    })
}

fn expiry(cluster: Value) -> Option<Timestamp> {
    let cluster: StandbyCluster = serde_json::from_value(cluster).unwrap();
    cluster.expiry()
}

#[test]
fn only_an_unchanged_scratch_copy_expires() {
    assert_eq!(expiry(scratch()), Some(TIME.parse().unwrap()));
    for (path, value) in [
        ("/metadata/name", json!("db")),
        ("/metadata/generation", json!(3)),
        ("/metadata/labels", json!({})),
        ("/metadata/annotations", json!({})),
        ("/metadata/annotations/standby.dev~1expires-at", json!("1h")),
        ("/metadata/annotations/standby.dev~1paused", json!("true")),
        ("/spec/bootstrap", Value::Null),
        ("/spec/instances", json!(3)),
        ("/spec/backup", json!({"store": {"url": "s3://b"}})),
        ("/spec/deletionProtection", json!(true)),
    ] {
        let mut cluster = scratch();
        *cluster.pointer_mut(path).unwrap() = value;
        assert_eq!(expiry(cluster), None, "{path}");
    }
}
