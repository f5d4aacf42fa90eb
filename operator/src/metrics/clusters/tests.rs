use jiff::{SignedDuration, Timestamp};
use prometheus::{Registry, TextEncoder};
use serde_json::json;
use standby_operator_core::resources::pki::{Authority, Subject};
use standby_operator_core::resources::secret;

use super::*;
use crate::test_support::{cluster, key};

fn tracking() -> Clusters {
    let clusters = Clusters::new().unwrap();
    clusters.track(&key());
    clusters
}

/// The samples whose name starts with `name`, without the common prefix and labels.
fn samples(clusters: &Clusters, name: &str) -> Vec<String> {
    let registry = Registry::new();
    registry.register(Box::new(clusters.clone())).unwrap();
    let text = TextEncoder::new().encode_to_string(&registry.gather());
    let text = text.unwrap();
    let text = text.replace(r#"cluster_name="db",cluster_namespace="shop""#, "");
    text.lines()
        .filter_map(|line| line.strip_prefix("standby_operator_cluster_"))
        .filter(|line| line.starts_with(name))
        .map(|line| line.replace("{,", "{").replace('"', ""))
        .collect()
}

/// A status with these changes of the primary, newest first. Each begins at 100 s times its epoch.
pub(in crate::metrics) fn status(reason: &str, changes: &[(i64, Fault)]) -> StandbyClusterStatus {
    let failovers = changes.iter().map(|(epoch, fault)| {
        let time = format!("{:.6}", Timestamp::from_second(epoch * 100).unwrap());
        json!({
            "epoch": epoch, "fault": fault.as_str(), "reason": "", "from": "", "to": "",
            "time": time, "totalMs": 250,
        })
    });
    let status = json!({
        "conditions": [{
            "type": "Available", "status": "False", "reason": reason, "message": "",
            "lastTransitionTime": "2026-01-01T00:00:00Z",
        }],
        "nodes": [{
            "name": "db-3", "role": "replica", "lag": 7, "healthy": true, "reason": "",
            "promotable": false, "promotableReason": "",
            "slowLatencyMicros": 66_000, "peerLatencyMicros": 4_000,
        }],
        "scrubs": [{"name": "db-3"}, {"name": "db-eu-1", "lastDamageTime": "1970-01-01T00:01:40Z"}],
        "hostsWithoutRelay": ["host-a"],
        "failovers": failovers.collect::<Vec<_>>(),
    });
    serde_json::from_value(status).unwrap()
}

#[test]
fn only_the_latest_status_has_series() {
    let clusters = tracking();
    clusters.record_status(&key(), &status("Starting", &[]));
    clusters.record_status(&key(), &status("FailoverBlocked", &[]));
    let expected = [
        "condition{condition=Available,reason=FailoverBlocked,status=False} 1",
        "failovers_total{kind=failover} 0",
        "failovers_total{kind=switchover} 0",
        "node_healthy{cluster_node=db-3,role=replica} 1",
        "node_lag_entries{cluster_node=db-3} 7",
        "node_last_damage_timestamp_seconds{cluster_node=db-eu-1} 100",
        "relay_missing{host=host-a} 1",
        "slow_node_latency_seconds{cluster_node=db-3,of=node} 0.066",
        "slow_node_latency_seconds{cluster_node=db-3,of=peer} 0.004",
    ];
    assert_eq!(samples(&clusters, ""), expected);
}

#[test]
fn late_work_does_not_revive_a_deleted_cluster() {
    let clusters = tracking();
    clusters.record_status(&key(), &status("Deleting", &[]));
    clusters.forget(&key());
    clusters.record_status(&key(), &status("Deleting", &[]));
    assert!(samples(&clusters, "").is_empty());
}

#[test]
fn each_new_change_of_the_primary_is_counted_once() {
    let clusters = tracking();
    let changes = [
        (7, Fault::Switchover),
        (5, Fault::PodGone),
        (3, Fault::PodGone),
    ];
    clusters.record_status(&key(), &status("", &changes[2..]));
    let inherited = samples(&clusters, "last_failover_timestamp");
    assert_eq!(inherited, ["last_failover_timestamp_seconds{} 300"]);
    for _ in 0..2 {
        clusters.record_status(&key(), &status("", &changes));
    }
    let counts = [
        "failovers_total{kind=failover} 1",
        "failovers_total{kind=switchover} 1",
    ];
    assert_eq!(samples(&clusters, "failovers"), counts);
    let last = [
        "last_failover_duration_seconds{} 0.25",
        "last_failover_timestamp_seconds{} 500",
    ];
    assert_eq!(samples(&clusters, "last_failover"), last);
}

#[test]
fn the_certificate_in_use_that_expires_first_is_reported() {
    let clusters = tracking();
    let now = Timestamp::from_second(1_800_000_000).unwrap();
    let ca = Authority::new("db", "shop", now).unwrap();
    let subject = Subject::Node {
        cluster: "db",
        namespace: "shop",
        pod: "db-4",
    };
    let node = secret::node(&cluster(), "db-4", &ca.issue(&subject, now).unwrap());
    let ca = secret::authority(&cluster(), &ca);
    clusters.record_certificate(&ca);
    clusters.record_certificate(&node);
    clusters.sweep_certificates(&key());
    let expires = (now + SignedDuration::from_hours(365 * 24)).as_second();
    let expected = format!("certificate_expiry_timestamp_seconds{{secret=db-4-tls}} {expires}");
    let overdue = expires - 30 * 86_400;
    let overdue = format!("certificate_overdue_timestamp_seconds{{secret=db-4-tls}} {overdue}");
    assert_eq!(samples(&clusters, "certificate"), [expected, overdue]);

    clusters.record_certificate(&ca);
    clusters.sweep_certificates(&key());
    assert!(samples(&clusters, "certificate")[0].contains("secret=db-ca"));
}
