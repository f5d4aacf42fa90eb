//! Tests of the caches, including with missing list permissions.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use serde_json::{Value, json};
use standby_operator_core::resources::service;

use super::*;
use crate::limits::{NAMESPACE_FORBIDDEN_MS, ms};
use crate::test_support::{cluster, failure, mock_client};

fn key(namespace: &str) -> Key {
    Key {
        namespace: namespace.into(),
        name: "db".into(),
    }
}

fn list(namespace: &str, plural: &str) -> Value {
    let clusters = [
        json!({"apiVersion": "standby.dev/v1alpha1", "kind": "StandbyCluster",
        "metadata": {"name": "db", "namespace": namespace},
        "spec": {"storage": {"size": "1Gi"}}}),
    ];
    let some = plural == "standbyclusters";
    json!({"metadata": {"resourceVersion": "1"}, "items": if some { &clusters[..] } else { &[] }})
}

/// Caches for the namespaces `gone` and `shop`. In `gone`, only clusters can be listed until `back`
/// is set.
fn start_caches(back: &Arc<AtomicBool>) -> Caches {
    let back = back.clone();
    let client = mock_client(move |_, uri, _| {
        if uri.contains("watch=") {
            return None;
        }
        let path = uri.split('?').next().unwrap_or_default();
        let plural = path.rsplit('/').next().unwrap_or_default();
        let gone = path.contains("/namespaces/gone/");
        if gone && plural != "standbyclusters" && !back.load(Ordering::Acquire) {
            return Some((403, failure(403, "Forbidden")));
        }
        Some((200, list(if gone { "gone" } else { "shop" }, plural)))
    });
    let namespaces = ["gone".to_owned(), "shop".to_owned()];
    let stop = CancellationToken::new();
    Caches::start(&client, &namespaces, ViewWatermarks::default(), &stop)
}

#[tokio::test(start_paused = true)]
async fn forbidden_namespace_does_not_block_the_others() {
    let back = Arc::new(AtomicBool::new(false));
    let caches = start_caches(&back);
    let readiness = Readiness::default();
    let mut changes = caches.changes();
    let grace_period = ms(NAMESPACE_FORBIDDEN_MS);
    let ready = tokio::time::timeout(grace_period * 2, caches.ready(&readiness));
    ready.await.expect("becomes ready without the namespace");
    assert_eq!(readiness.missing(), Vec::<String>::new());
    // Without their pods, its clusters would appear to have lost them.
    assert_eq!(caches.keys(), [key("shop")]);
    assert!(caches.cluster(&key("gone")).is_none());

    back.store(true, Ordering::Release);
    while caches.keys().len() < 2 {
        changes.recv().await.expect("a change follows each list");
    }
    assert!(caches.cluster(&key("gone")).is_some());
}

#[tokio::test(start_paused = true)]
async fn briefly_forbidden_namespace_is_awaited() {
    let back = Arc::new(AtomicBool::new(false));
    let caches = start_caches(&back);
    let readiness = Readiness::default();
    let ready = caches.ready(&readiness);
    let recover = async {
        // Check before the failed list is retried.
        tokio::time::sleep(ms(500)).await;
        let missing = readiness.missing().join("\n");
        assert!(
            missing.contains("of namespace gone have not been listed"),
            "{missing}"
        );
        back.store(true, Ordering::Release);
    };
    tokio::join!(ready, recover);
    assert_eq!(caches.keys().len(), 2);
}

#[tokio::test(start_paused = true)]
async fn caches_become_ready_without_permission_to_list_services_or_daemon_sets() {
    let client = mock_client(|_, uri, _| match uri {
        uri if uri.contains("watch=") => None,
        uri if uri.contains("/services") || uri.contains("/daemonsets") => {
            Some((403, failure(403, "Forbidden")))
        }
        uri if uri.contains("/standbyclusters") => Some((200, list("shop", "standbyclusters"))),
        _ => Some((200, list("shop", "others"))),
    });
    let stop = CancellationToken::new();
    let caches = Caches::start(&client, &[], ViewWatermarks::default(), &stop);
    let readiness = Readiness::default();
    let ready = tokio::time::timeout(ms(NAMESPACE_FORBIDDEN_MS), caches.ready(&readiness));
    ready.await.expect("readiness does not wait for Services");
    assert_eq!(caches.keys(), [key("shop")]);
}

#[tokio::test(start_paused = true)]
async fn service_matches_unless_a_managed_field_changed() {
    let mut cluster = cluster();
    let template = cluster.services.read_write.get_or_insert_default();
    template.type_ = standby_api::ServiceType::NodePort;
    template.node_port = Some(32_379);
    let [rw, ro, r] = Access::ALL.map(|access| service::service(&cluster, access));
    let mut used = json!(rw);
    let mut altered = json!(ro);
    used["spec"]["clusterIP"] = json!("10.96.0.7");
    used["metadata"]["annotations"] = json!({"example.com/team": "shop"});
    altered["spec"]["type"] = json!("LoadBalancer");
    let listed = json!({"metadata": {"resourceVersion": "1"}, "items": [used, altered]});
    let client = mock_client(move |_, uri, _| {
        let services = uri.contains("/services") && !uri.contains("watch=");
        services.then(|| (200, listed.clone()))
    });
    let stop = CancellationToken::new();
    let started = Caches::start(&client, &[], ViewWatermarks::default(), &stop);
    let mut changes = started.changes();
    for _ in 0..2 {
        let woken = changes.recv().await;
        assert_eq!(woken, Ok(Change::Cluster(key("shop"))));
    }
    // Sent when the list is complete.
    assert_eq!(changes.recv().await, Ok(Change::Everything));
    let matches_spec = [&rw, &ro, &r].map(|wanted| started.service_matches(wanted));
    assert_eq!(matches_spec, [Some(true), Some(false), None]);
}

#[tokio::test(start_paused = true)]
async fn relay_counts_as_outdated_until_its_generation_is_observed() {
    let relay = json!({
        "metadata": {"name": "db-relay", "namespace": "shop", "generation": 2,
            "labels": {"standby.dev/cluster": "db"}},
        "status": {"observedGeneration": 1, "desiredNumberScheduled": 3, "numberReady": 2,
            "updatedNumberScheduled": 3},
    });
    let listed = json!({"metadata": {"resourceVersion": "1"}, "items": [relay]});
    let client = mock_client(move |_, uri, _| {
        let relays = uri.contains("/daemonsets") && !uri.contains("watch=");
        relays.then(|| (200, listed.clone()))
    });
    let stop = CancellationToken::new();
    let started = Caches::start(&client, &[], ViewWatermarks::default(), &stop);
    let mut changes = started.changes();
    assert_eq!(changes.recv().await, Ok(Change::Cluster(key("shop"))));
    assert_eq!(changes.recv().await, Ok(Change::Everything));
    let hosts = started.relays.hosts(&key("shop")).unwrap();
    assert_eq!((hosts.desired, hosts.ready, hosts.updated), (3, 2, 0));
}

#[tokio::test(start_paused = true)]
async fn only_a_running_relay_that_is_not_ready_counts_as_isolated() {
    let pod = |name: &str, cluster: &str, state: &str, ready: bool| {
        json!({
            "metadata": {"name": name, "namespace": "shop", "labels": {"standby.dev/relay": cluster}},
            "spec": {"nodeName": name},
            "status": {"containerStatuses": [{"name": "relay", "ready": ready, "state": {state: {}}}]},
        })
    };
    let mut pods = json!([
        pod("terminating", "db", "running", false),
        pod("isolated", "db", "running", false),
        pod("ready", "db", "running", true),
        pod("pulling", "db", "waiting", false),
        pod("foreign", "other", "running", false),
    ]);
    pods[0]["metadata"]["deletionTimestamp"] = json!("2026-01-01T00:00:00Z");
    let relays = json!([{"metadata": {"name": "db-relay", "namespace": "shop"},
        "status": {"observedGeneration": 1}}]);
    let client = mock_client(move |_, uri, _| {
        let items = match uri {
            _ if uri.contains("watch=") => return None,
            _ if uri.contains("/daemonsets") => &relays,
            _ if uri.contains("relay") => &pods,
            _ => return None,
        };
        Some((
            200,
            json!({"metadata": {"resourceVersion": "1"}, "items": items}),
        ))
    });
    let stop = CancellationToken::new();
    let started = Caches::start(&client, &[], ViewWatermarks::default(), &stop);
    let mut changes = started.changes();
    for _ in 0..2 {
        while changes.recv().await.unwrap() != Change::Everything {}
    }
    assert_eq!(started.relays.hosts(&key("shop")).unwrap().isolated, 1);
}
