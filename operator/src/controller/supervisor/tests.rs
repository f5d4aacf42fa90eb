//! Tests of the supervisor against a mock API server.

use std::time::Duration;

use http::{Method, Uri};
use kube::client::Body;
use serde_json::{Value, json};
use standby_api::StandbyViewSpec;
use standby_core::{ClusterId, NodeId, View};
use tokio::sync::mpsc;
use tokio::time::timeout;
use tower_test::mock::SendResponse;

use super::*;
use crate::k8s::cache::Caches;
use crate::k8s::cache::view_watermark::ViewWatermarks;
use crate::test_support::{
    Server, context_of, context_with, failure, mock_client, respond, server,
};

/// Generous timeout for everything these tests wait for.
const LIMIT: Duration = Duration::from_secs(20);
/// Each orphan blocks a call for `API_TIMEOUT_MS`, so together they take far longer than `LIMIT`.
const ORPHANS: usize = 50;

fn lists(uri: &Uri, plural: &str) -> bool {
    uri.path().ends_with(plural)
}

fn list(kind: &str, items: &[Value]) -> Value {
    json!({"kind": format!("{kind}List"), "apiVersion": "standby.dev/v1alpha1",
        "metadata": {"resourceVersion": "1"}, "items": items})
}

fn orphans() -> Vec<Value> {
    let orphan = |serial| {
        json!({"apiVersion": "standby.dev/v1alpha1", "kind": "StandbyView",
            "metadata": {"name": format!("gone-{serial}"), "namespace": "shop",
                "finalizers": ["standby.dev/view"], "deletionTimestamp": "2026-01-01T00:00:00Z"},
            "spec": {}})
    };
    (0..ORPHANS).map(orphan).collect()
}

/// Syncs the caches with no clusters and many terminating views. Returns the responder for the
/// cluster watch, and the other open watches.
async fn sync_caches(server: &mut Server) -> (SendResponse<http::Response<Body>>, Vec<impl Sized>) {
    let mut clusters = None;
    let mut open = Vec::new();
    let mut listed = 0;
    while clusters.is_none() || listed < 6 {
        let (request, send) = server.next_request().await.expect("a request");
        let uri = request.uri().clone();
        if uri.query().is_some_and(|query| query.contains("watch=")) {
            if lists(&uri, "standbyclusters") {
                clusters = Some(send);
            } else {
                open.push(send);
            }
            continue;
        }
        let items = if lists(&uri, "standbyviews") {
            orphans()
        } else {
            Vec::new()
        };
        listed += 1;
        respond(send, 200, &list("Some", &items));
    }
    (clusters.expect("a watch"), open)
}

#[tokio::test]
async fn new_cluster_does_not_wait_for_orphaned_views() {
    let (client, mut watches) = server("shop");
    let stop = CancellationToken::new();
    let caches = Caches::start(&client, &[], ViewWatermarks::default(), &stop);
    let (context, mut api) = context_with(caches);
    let context = Arc::new(context);
    let (clusters, _open) = timeout(LIMIT, sync_caches(&mut watches))
        .await
        .expect("in time");
    let ready = context.caches.ready(&context.readiness);
    timeout(LIMIT, ready).await.expect("in time");
    let leading = tokio::spawn(run(context.clone(), stop.clone()));
    // Leave the request unanswered, as an overloaded API server would.
    let (first, _unanswered) = api.next_request().await.expect("a request");
    assert!(first.uri().path().contains("/gone-"), "{}", first.uri());
    respond(
        clusters,
        200,
        &json!({"type": "ADDED", "object": {
            "apiVersion": "standby.dev/v1alpha1", "kind": "StandbyCluster",
            "metadata": {"name": "fresh", "namespace": "shop", "uid": "c0ffee",
                "resourceVersion": "2", "generation": 1},
            "spec": {"storage": {"size": "1Gi"}}}}),
    );
    let mut unanswered = Vec::new();
    let reconciled = async {
        loop {
            let (request, send) = api.next_request().await.expect("a request");
            if request.uri().path().contains("/fresh") {
                return;
            }
            unanswered.push(send);
        }
    };
    timeout(LIMIT, reconciled)
        .await
        .expect("the new cluster's actor starts");
    leading.abort();
    stop.cancel();
}

/// The cluster or view object in a terminating namespace.
fn terminating(kind: &str) -> Value {
    let mut object = json!({"apiVersion": "standby.dev/v1alpha1", "kind": kind,
        "metadata": {"name": "db", "namespace": "shop", "uid": "c0ffee", "resourceVersion": "2",
            "finalizers": ["standby.dev/view"], "deletionTimestamp": "2026-01-01T00:00:00Z"}});
    if kind == "StandbyCluster" {
        object["spec"] = json!({"storage": {"size": "1Gi", "deletionPolicy": "Retain"}});
    } else {
        let node = NodeId::new("db-1", "00000000000000a1");
        let view = View::first(ClusterId("c0ffee".into()), node);
        object["spec"] = json!(StandbyViewSpec::from(&view));
    }
    object
}

#[tokio::test(start_paused = true)]
async fn cluster_is_released_after_namespace_deletion_removed_the_role() {
    let watches = mock_client(|_, uri, _| {
        let pvc = json!({"metadata": {"name": "db-1", "namespace": "shop",
            "labels": {"standby.dev/cluster": "db"}}});
        let items = match uri {
            uri if uri.contains("watch=") => return None,
            uri if uri.contains("/standbyclusters") => vec![terminating("StandbyCluster")],
            uri if uri.contains("/standbyviews") => vec![terminating("StandbyView")],
            uri if uri.contains("/persistentvolumeclaims") => vec![pvc],
            _ => Vec::new(),
        };
        Some((200, list("Some", &items)))
    });
    let (send, mut released) = mpsc::unbounded_channel();
    // Allows only what the chart's cluster-wide role allows.
    let calls = mock_client(move |method, uri, sent| {
        let path = uri.split('?').next().unwrap_or_default();
        let object = match path {
            path if path.ends_with("/standbyclusters/db") => terminating("StandbyCluster"),
            path if path.ends_with("/standbyviews/db") => terminating("StandbyView"),
            "/api/v1/namespaces/shop" => json!({"metadata":
                {"name": "shop", "deletionTimestamp": "2026-01-01T00:00:00Z"}}),
            _ => return Some((403, failure(403, "Forbidden"))),
        };
        if method == Method::PATCH {
            let kind = object["kind"].to_string();
            // Fails only after the test has finished.
            let _ = send.send((kind, sent["metadata"]["finalizers"].clone()));
        }
        Some((200, object))
    });
    let stop = CancellationToken::new();
    let namespaces = ["shop".to_owned()];
    let caches = Caches::start(&watches, &namespaces, ViewWatermarks::default(), &stop);
    let context = Arc::new(context_of(calls, caches));
    context.caches.ready(&context.readiness).await;
    let leading = tokio::spawn(run(context, stop.clone()));
    for kind in ["\"StandbyView\"", "\"StandbyCluster\""] {
        let next = timeout(LIMIT, released.recv()).await.expect("in time");
        assert_eq!(next, Some((kind.to_owned(), json!([]))));
    }
    leading.abort();
    stop.cancel();
}

/// Caches with the cluster `db`, whose primary runs on the host `h1`, and with orphaned views.
fn caches_with_cluster(stop: &CancellationToken) -> Caches {
    let watches = mock_client(|_, uri, _| {
        let existing = |kind| {
            let mut object = terminating(kind);
            object["metadata"]["deletionTimestamp"] = Value::Null;
            vec![object]
        };
        let pod = json!({"spec": {"nodeName": "h1", "containers": []}, "metadata":
            {"name": "db-1", "namespace": "shop", "labels": {"standby.dev/cluster": "db"}}});
        let items = match uri {
            uri if uri.contains("watch=") => return None,
            uri if uri.contains("/standbyclusters") => existing("StandbyCluster"),
            uri if uri.contains("/standbyviews") => [existing("StandbyView"), orphans()].concat(),
            uri if uri.contains("/pods") => vec![pod],
            _ => Vec::new(),
        };
        Some((200, list("Some", &items)))
    });
    Caches::start(&watches, &[], ViewWatermarks::default(), stop)
}

#[tokio::test(start_paused = true)]
async fn follower_only_reads_the_identity_of_clusters_on_the_leaders_host() {
    let (send, mut calls) = mpsc::unbounded_channel();
    let client = mock_client(move |method, uri, _| {
        // Fails only after the test has finished.
        let _ = send.send(format!("{method} {uri}"));
        let data = json!({"ca.crt": "", "tls.crt": "", "tls.key": ""});
        Some(match uri {
            uri if uri.contains("/secrets/") => (200, json!({"metadata": {}, "data": data})),
            _ => (500, failure(500, "InternalError")),
        })
    });
    let stop = CancellationToken::new();
    let context = Arc::new(context_of(client, caches_with_cluster(&stop)));
    context.caches.ready(&context.readiness).await;
    let running = tokio::spawn(run(context.clone(), stop.clone()));
    let mut calls_as = async |role| {
        context.leadership.set_role(role);
        tokio::time::sleep(LIMIT).await;
        std::iter::from_fn(|| calls.try_recv().ok()).collect::<Vec<_>>()
    };
    let following = |host: &str| Role::Follower {
        monitored_host: Some(host.into()),
    };
    assert_eq!(calls_as(following("h2")).await, [""; 0]);
    let read = "GET /api/v1/namespaces/shop/secrets/db-operator-tls";
    assert_eq!(calls_as(following("h1")).await, [read]);
    assert_eq!(context.metrics.is_leader.get(), 0);

    let as_leader = calls_as(Role::Leader).await;
    let has = |part| as_leader.iter().any(|call| call.contains(part));
    assert!(has("/standbyviews/db") && has("/gone-"), "{as_leader:?}");
    // No node has accepted that identity, so it may have been revoked.
    assert_eq!(as_leader.iter().filter(|call| *call == read).count(), 1);
    assert_eq!(context.metrics.is_leader.get(), 1);
    running.abort();
    stop.cancel();
}

#[tokio::test(start_paused = true)]
async fn a_panic_stalls_its_cluster_and_says_so() {
    let cluster = json!({"apiVersion": "standby.dev/v1alpha1", "kind": "StandbyCluster",
        "metadata": {"name": "db", "namespace": "shop"}, "spec": {"storage": {"size": "1Gi"}},
        "status": {"epoch": 7}});
    let watches = mock_client(move |_, uri, _| {
        let items = uri.contains("/standbyclusters").then(|| cluster.clone());
        (!uri.contains("watch=")).then(|| (200, list("Some", items.as_slice())))
    });
    let stop = CancellationToken::new();
    let (context, mut api) = context_with(Caches::start(
        &watches,
        &[],
        ViewWatermarks::default(),
        &stop,
    ));
    context.caches.ready(&context.readiness).await;
    let key = crate::test_support::key();
    let actor = async { panic!("a broken invariant") };
    let write = crate::test_support::serve(&mut api, 404, failure(404, "NotFound"));
    let ((), (_, written)) = tokio::join!(supervise(&context, &key, actor, &stop), write);
    let stalled = &written["status"]["conditions"][3];
    assert_eq!(
        [&stalled["type"], &stalled["status"], &stalled["reason"]],
        ["Stalled", "True", "InternalError"]
    );
    assert!(
        stalled["message"]
            .to_string()
            .contains("a broken invariant")
    );
    assert_eq!(written["status"]["epoch"], 7);
}
