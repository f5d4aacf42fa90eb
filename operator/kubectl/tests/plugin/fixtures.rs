//! Clusters in typical states, as the API server would return them. Each status is written by
//! [`Operator`].

use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use serde_json::{Value, json};
use standby_api::{DataLoss, FailoverMode, StandbyCluster};

use crate::operator::Operator;

pub fn time(text: &str) -> Timestamp {
    text.parse().expect("a valid timestamp")
}

/// The current time in every test.
pub fn now() -> Timestamp {
    time("2026-11-21T12:00:00Z")
}

pub fn typed(cluster: &Value) -> StandbyCluster {
    serde_json::from_value(cluster.clone()).expect("a valid cluster")
}

fn object(name: &str, created: &str, spec: &Value) -> Value {
    json!({
        "apiVersion": "standby.dev/v1alpha1", "kind": "StandbyCluster",
        "metadata": {"name": name, "namespace": "shop", "uid": "c0ffee", "generation": 1,
                     "resourceVersion": "41", "creationTimestamp": created},
        "spec": spec,
    })
}

/// Fails over from `db-1` to `db-2` at 09:30. At 11:59, in epoch 7, applies `change` and
/// reconciles.
fn after_failover(change: impl FnOnce(&mut Operator)) -> Value {
    let spec = json!({"instances": 3, "storage": {"size": "10Gi"}});
    let cluster = typed(&object("db", "2026-11-18T12:00:00Z", &spec));
    let mut operator = Operator::new(cluster, time("2026-11-21T09:00:00Z"));
    operator.advance(30 * 60_000);
    operator.crashed.insert("db-1");
    operator.reconcile();
    operator.crashed.clear();
    operator.promote("db-2", "db-1");
    operator.advance(149 * 60_000);
    operator.reconcile();
    change(&mut operator);
    operator.reconcile();
    serde_json::to_value(operator.cluster).expect("a cluster serializes")
}

/// Primary `db-2`, synchronous standby `db-1`, replica `db-3`.
pub fn healthy() -> Value {
    after_failover(|_| {})
}

/// The primary has just crashed.
pub fn failing_over() -> Value {
    after_failover(|operator| operator.crashed.extend(["db-2"]))
}

/// The primary has crashed in Manual mode.
pub fn manual() -> Value {
    after_failover(|operator| {
        operator.cluster.spec.failover.mode = FailoverMode::Manual;
        operator.crashed.insert("db-2");
    })
}

/// Both in-sync nodes have crashed, so only a forced promotion is possible.
pub fn blocked() -> Value {
    after_failover(|operator| operator.crashed.extend(["db-1", "db-2"]))
}

/// The synchronous standby has crashed, so no failover would be possible.
pub fn standby_down() -> Value {
    after_failover(|operator| operator.crashed.extend(["db-1"]))
}

/// A switchover to `db-1` has completed.
pub fn switched_over() -> Value {
    after_failover(|operator| {
        operator.request("switchover", "db-1@7");
        operator.promote("db-1", "db-2");
    })
}

/// A switchover to `db-3` was refused because the node is fenced.
pub fn switchover_refused() -> Value {
    after_failover(|operator| {
        operator.request("fence", "db-3");
        operator.request("switchover", "db-3@7");
    })
}

pub fn hibernated() -> Value {
    after_failover(|operator| {
        operator.cluster.spec.hibernated = true;
        operator.pods_deleted = true;
    })
}

/// Paused with a crashed primary, a fenced node, a pending request, two earlier data losses, and a
/// spec change that has not been reconciled.
pub fn paused() -> Value {
    let loss = |epoch, node: &str, loses_up_to, why: &str| DataLoss {
        epoch,
        node: node.into(),
        from: 120,
        loses_up_to,
        by: "ada".into(),
        why: why.into(),
        time: Time(time("2026-11-19T12:00:00Z")),
    };
    let mut cluster = after_failover(|operator| {
        operator.losses = vec![
            loss(2, "db-3", Some(133), "fire in rack 4"),
            loss(3, "db-1", None, "fire in rack 5"),
        ];
        operator.request("paused", "true");
        operator.request("fence", "db-3");
        operator.request("switchover", "any@7");
        operator.crashed.insert("db-2");
    });
    cluster["metadata"]["generation"] = json!(2);
    cluster["metadata"]["annotations"]["unrelated"] = json!("x");
    cluster
}

/// Just created, and not reconciled yet.
pub fn new() -> Value {
    let spec = json!({"instances": 1, "durability": "Available", "storage": {"size": "1Gi"}});
    object("cache", "2026-11-21T11:59:58Z", &spec)
}
