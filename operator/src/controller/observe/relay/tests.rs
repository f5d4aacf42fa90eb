use serde_json::{Value, from_value, json};
use standby_operator_core::resources::relay::daemon_set;
use tokio_util::sync::CancellationToken;

use super::*;
use crate::k8s::cache::view_watermark::ViewWatermarks;
use crate::test_support::{cluster, context, key, mock_client};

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

#[tokio::test]
async fn a_hibernated_cluster_lacks_no_relay() {
    let mut facts = RelayFacts::default();
    relays(&context().0.caches, &key(), true, &mut facts);
    assert_eq!(facts.uncovered, Some(Vec::new()));
}

#[tokio::test]
async fn the_cpu_limit_of_a_relay_is_read_from_its_cached_pod() {
    let client = mock_client(|_, uri, _| {
        let limited = |name, cpu| json!({"name": name, "resources": {"limits": {"cpu": cpu}}});
        let relay = json!({
            "metadata": {"name": "db-relay-a", "namespace": "shop", "labels": {"standby.dev/relay": "db"}},
            "spec": {"containers": [limited("agent", "1"), limited("relay", "20m")]},
        });
        let items = Vec::from_iter(uri.contains("/pods").then_some(relay));
        let list = json!({"metadata": {"resourceVersion": "1"}, "items": items});
        (!uri.contains("watch=")).then_some((200, list))
    });
    let stop = CancellationToken::new();
    let caches = Caches::start(&client, &[], ViewWatermarks::default(), &stop);
    let listed = async {
        loop {
            match caches.relays.pods(&key()) {
                Some(pods) => return pods,
                None => tokio::task::yield_now().await,
            }
        }
    };
    let pods = tokio::time::timeout(crate::limits::ms(60_000), listed)
        .await
        .unwrap();
    assert_eq!(cpu_limit(&pods[0]).as_deref(), Some("20m"));
}
