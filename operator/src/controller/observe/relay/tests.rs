use serde_json::{Value, from_value, json};
use standby_operator_core::resources::relay::daemon_set;
use standby_operator_core::spec::validate::ValidatedCluster;

use super::*;
use crate::test_support::{cluster, context, key};

fn host(name: &str, label: (&str, &str), ready: &str) -> Arc<Node> {
    let mut labels = json!({"kubernetes.io/os": "linux", "kubernetes.io/arch": "amd64"});
    labels[label.0] = label.1.into();
    let host = json!({
        "metadata": {"name": name, "labels": labels},
        "spec": {"taints": [{"key": "dedicated", "effect": "NoSchedule"}]},
        "status": {"conditions": [{"type": "Ready", "status": ready}]},
    });
    Arc::new(from_value(host).expect("a Node"))
}

fn pod(host: &str, ready: &str) -> Value {
    json!({
        "metadata": {},
        "spec": {"nodeName": host},
        "status": {"phase": "Running", "conditions": [{"type": "Ready", "status": ready}]},
    })
}

#[test]
fn every_host_without_a_ready_relay_is_found_with_the_cause() {
    let cluster = ValidatedCluster {
        relay: Some(Box::default()),
        architecture: Some("amd64".into()),
        ..cluster()
    };
    let template = daemon_set(&cluster).unwrap().spec.unwrap().template.spec;
    let plain = ["covered", "updating", "evicted", "crashed", "quota", "full"];
    let mut hosts = plain
        .map(|name| host(name, ("pool", "web"), "True"))
        .to_vec();
    hosts.extend([
        host("arm", ("kubernetes.io/arch", "arm64"), "True"),
        host(
            "fargate",
            ("eks.amazonaws.com/compute-type", "fargate"),
            "True",
        ),
        host("down", ("pool", "web"), "Unknown"),
    ]);
    let mut evicted = pod("evicted", "True");
    evicted["metadata"]["deletionTimestamp"] = json!("2026-01-01T00:00:00Z");
    let field = json!({"key": "metadata.name", "operator": "In", "values": ["full"]});
    let required = json!({"nodeSelectorTerms": [{"matchFields": [field]}]});
    let unscheduled = json!({"spec": {"affinity": {"nodeAffinity":
        {"requiredDuringSchedulingIgnoredDuringExecution": required}}}});
    let pods = [
        pod("covered", "True"),
        pod("updating", "False"),
        pod("updating", "True"),
        pod("crashed", "False"),
        evicted,
        unscheduled,
    ];
    let pods = pods.map(|pod| Arc::new(from_value(pod).unwrap()));

    let found = uncovered(hosts.into_iter(), template.as_ref(), &pods);
    let describe = |host: &HostWithoutRelay| format!("{} {:?}", host.name, host.absence);
    let expected = [
        "crashed Failed",
        "evicted Failed",
        "quota NotCreated",
        "full Pending",
        "arm NotSelected",
        "fargate NotSelected",
        "down HostNotReady",
    ];
    assert_eq!(found.iter().map(describe).collect::<Vec<_>>(), expected);
}

#[tokio::test]
async fn a_hibernated_cluster_lacks_no_relay() {
    let mut facts = RelayFacts::default();
    relays(&context().0.caches, &key(), true, &mut facts);
    assert_eq!(facts.uncovered, Some(Vec::new()));
}
