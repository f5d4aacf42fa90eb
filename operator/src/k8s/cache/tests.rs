//! Caches of what is there, and of what the API server does not show.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use serde_json::{Value, json};
use standby_operator_core::build::service;

use super::*;
use crate::limits::{NAMESPACE_REFUSED_MS, ms};
use crate::test_support::{answering, cluster, failure};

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

/// Caches of the namespaces `gone` and `shop`. Of the first, clusters are shown and the rest is refused, until
/// it is `back`.
fn caches(back: &Arc<AtomicBool>) -> Stores {
    let back = back.clone();
    let client = answering(move |_, uri, _| {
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
    Stores::start(&client, &namespaces, Remembered::default(), &stop)
}

#[tokio::test(start_paused = true)]
async fn a_namespace_that_is_gone_keeps_nobody_from_looking_after_the_others() {
    let back = Arc::new(AtomicBool::new(false));
    let (stores, readiness) = (caches(&back), Readiness::default());
    let mut changes = stores.changes();
    let patience = ms(NAMESPACE_REFUSED_MS);
    let ready = tokio::time::timeout(patience * 2, stores.ready(&readiness));
    ready.await.expect("it goes on without the namespace");
    assert_eq!(readiness.missing(), Vec::<String>::new());
    // Its clusters without their pods would look as if they had lost them.
    assert_eq!(stores.keys(), [key("shop")]);
    assert!(stores.cluster(&key("gone")).is_none());

    back.store(true, Ordering::Release);
    while stores.keys().len() < 2 {
        changes.recv().await.expect("it is told of what is listed");
    }
    assert!(stores.cluster(&key("gone")).is_some());
}

#[tokio::test(start_paused = true)]
async fn a_namespace_that_is_refused_only_at_first_is_waited_for() {
    let back = Arc::new(AtomicBool::new(false));
    let (stores, readiness) = (caches(&back), Readiness::default());
    let ready = stores.ready(&readiness);
    let repair = async {
        // Before it is asked for again.
        tokio::time::sleep(ms(500)).await;
        let missing = readiness.missing().join("\n");
        assert!(
            missing.contains("of namespace gone have not been listed"),
            "{missing}"
        );
        back.store(true, Ordering::Release);
    };
    tokio::join!(ready, repair);
    assert_eq!(stores.keys().len(), 2);
}

#[tokio::test(start_paused = true)]
async fn clusters_are_looked_after_without_the_right_to_list_services() {
    let client = answering(|_, uri, _| match uri {
        uri if uri.contains("watch=") => None,
        uri if uri.contains("/services") => Some((403, failure(403, "Forbidden"))),
        uri if uri.contains("/standbyclusters") => Some((200, list("shop", "standbyclusters"))),
        _ => Some((200, list("shop", "others"))),
    });
    let stop = CancellationToken::new();
    let stores = Stores::start(&client, &[], Remembered::default(), &stop);
    let readiness = Readiness::default();
    let ready = tokio::time::timeout(ms(NAMESPACE_REFUSED_MS), stores.ready(&readiness));
    ready.await.expect("nobody waits for them");
    assert_eq!(stores.keys(), [key("shop")]);
}

#[tokio::test(start_paused = true)]
async fn a_service_stands_as_long_as_nobody_changes_what_the_operator_sets() {
    let [rw, ro, r] = Access::ALL.map(|access| service::service(&cluster(), access));
    let (mut used, mut altered) = (json!(rw), json!(ro));
    used["spec"]["clusterIP"] = json!("10.96.0.7");
    used["metadata"]["annotations"] = json!({"somebody": "else"});
    altered["spec"]["type"] = json!("LoadBalancer");
    let listed = json!({"metadata": {"resourceVersion": "1"}, "items": [used, altered]});
    let client = answering(move |_, uri, _| {
        let services = uri.contains("/services") && !uri.contains("watch=");
        services.then(|| (200, listed.clone()))
    });
    let stop = CancellationToken::new();
    let started = Stores::start(&client, &[], Remembered::default(), &stop);
    let mut changes = started.changes();
    for _ in 0..2 {
        let woken = changes.recv().await;
        assert_eq!(woken, Ok(Change::Cluster(key("shop"))));
    }
    // Told when the list is whole.
    assert_eq!(changes.recv().await, Ok(Change::Everything));
    let stand = [&rw, &ro, &r].map(|wanted| started.stands(wanted));
    assert_eq!(stand, [Some(true), Some(false), None]);
}
