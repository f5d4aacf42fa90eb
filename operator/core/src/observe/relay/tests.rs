use serde_json::{Value, from_value, json};

use super::*;
use crate::resources::relay::daemon_set;
use crate::spec::validate::{Settings, ValidatedCluster, validate};

fn cluster() -> ValidatedCluster {
    let cluster = json!({
        "apiVersion": "standby.dev/v1alpha1", "kind": "StandbyCluster",
        "metadata": {"name": "db", "namespace": "shop", "uid": "c0ffee", "generation": 1},
        "spec": {"storage": {"size": "1Gi"}}
    });
    let settings = Settings {
        node_image: "node:1".into(),
        ..Settings::default()
    };
    validate(&from_value(cluster).unwrap(), &settings, None).unwrap()
}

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
    let mut cluster = cluster();
    cluster.relay = Some(Box::default());
    cluster.pod.architecture = Some("amd64".into());
    let template = daemon_set(&cluster).unwrap().spec.template.spec;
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

#[test]
fn a_hibernated_cluster_lacks_no_relay() {
    let objects = RelayObjects {
        status: None,
        template: None,
        pods: None,
    };
    let mut facts = RelayFacts::default();
    relays(&objects, std::iter::empty(), true, &mut facts);
    assert_eq!(facts.uncovered, Some(Vec::new()));
}

#[test]
fn the_cpu_limit_is_that_of_the_relay_container() {
    let limited = |name, cpu| json!({"name": name, "resources": {"limits": {"cpu": cpu}}});
    let pod = json!({"spec": {"containers": [limited("agent", "1"), limited("relay", "20m")]}});
    assert_eq!(cpu_limit(&from_value(pod).unwrap()).as_deref(), Some("20m"));
}
