//! Tests of the watches against a mock API server.

use std::pin::pin;

use k8s_openapi::api::core::v1::Pod;
use serde_json::json;
use tokio::time::Instant;

use super::*;
use crate::k8s::cache::cluster_of;
use crate::test_support::{self, failure, serve};

fn pods(version: &str, names: &[&str]) -> serde_json::Value {
    let items: Vec<_> = names
        .iter()
        .map(|name| json!({"metadata": {"name": name, "namespace": "shop"}}))
        .collect();
    json!({"kind": "PodList", "apiVersion": "v1", "metadata": {"resourceVersion": version},
        "items": items})
}

/// Fixture for a watch of all namespaces.
struct Fixture {
    client: Client,
    stop: CancellationToken,
    changes: broadcast::Sender<Change>,
    synced: SyncTracker,
}

impl Fixture {
    fn with(client: Client) -> Self {
        Self {
            client,
            stop: CancellationToken::new(),
            changes: broadcast::channel(8).0,
            synced: SyncTracker::default(),
        }
    }

    fn watch(&self) -> Watch<'_> {
        Watch {
            client: &self.client,
            namespaces: &[],
            stop: &self.stop,
            changes: &self.changes,
            synced: &self.synced,
        }
    }
}

/// The query of the request that follows a watch that failed with `code`.
async fn query_after(code: u16) -> String {
    let (client, mut server) = test_support::server("shop");
    let script = async {
        serve(&mut server, 200, pods("900", &["db-1"])).await;
        serve(&mut server, code, failure(code, "not now")).await;
        let (request, _answer) = server.next_request().await.expect("a request");
        request.uri().query().unwrap_or_default().to_owned()
    };
    let events = relisting(Api::<Pod>::all(client), watcher::Config::default());
    tokio::select! {
        query = script => query,
        () = events.for_each(async |_| {}) => unreachable!("a watch never ends"),
    }
}

#[tokio::test]
async fn only_rate_limiting_resumes_without_a_relist() {
    let query = query_after(429).await;
    let resumes = query.contains("watch=") && query.contains("resourceVersion=900");
    assert!(resumes, "{query}");
    let query = query_after(503).await;
    assert!(!query.contains("watch="), "{query}");
}

#[tokio::test]
async fn failed_watch_relists_and_sees_a_restored_store() {
    let (client, mut server) = test_support::server("shop");
    let api: Api<Pod> = Api::all(client);
    let script = tokio::spawn(async move {
        serve(&mut server, 200, pods("900", &["db-1"])).await;
        serve(&mut server, 500, failure(500, "the store was restored")).await;
        let (request, answer) = server.next_request().await.expect("a request");
        let query = request.uri().query().unwrap_or_default().to_owned();
        let body = serde_json::to_vec(&pods("100", &["db-2"])).expect("json");
        answer.send_response(http::Response::new(kube::client::Body::from(body)));
        query
    });
    let mut events = pin!(relisting(api, watcher::Config::default()));
    let mut listed = Vec::new();
    let mut failures = 0;
    while listed.len() < 2 {
        match events.next().await.expect("the stream continues") {
            Ok(Event::InitApply(pod)) => listed.push(pod.name_any()),
            Ok(_) => {}
            Err(_) => failures += 1,
        }
    }
    assert_eq!(
        (listed, failures),
        (vec!["db-1".to_owned(), "db-2".to_owned()], 1)
    );
    let query = script.await.expect("script finishes");
    assert!(!query.contains("watch="), "a list, not a watch: {query}");
}

#[tokio::test(start_paused = true)]
async fn relist_is_counted() {
    let (client, mut server) = test_support::server("shop");
    tokio::spawn(async move {
        serve(&mut server, 200, pods("900", &["db-1"])).await;
        serve(&mut server, 500, failure(500, "the store was restored")).await;
        serve(&mut server, 200, pods("100", &["db-1"])).await;
        // The next watch stays open.
        server.next_request().await.expect("a request");
    });
    let all_synced = Fixture::with(client);
    let mut updates = all_synced.changes.subscribe();
    let cached = all_synced
        .watch()
        .scoped(&watcher::Config::default(), |pod: &Pod, _| cluster_of(pod));
    for count in 1..=2 {
        // Sent after the list has been counted.
        assert_eq!(updates.recv().await, Ok(Change::Everything));
        assert_eq!(cached.lists.load(Ordering::Acquire), count);
    }
}

#[tokio::test(start_paused = true)]
async fn deletion_is_reported_only_for_objects_of_a_cluster() {
    let (client, mut server) = test_support::server("shop");
    let event = |kind: &str, name: &str| {
        json!({"type": kind, "object": {"kind": "Pod", "apiVersion": "v1",
            "metadata": {"name": name, "namespace": "shop", "resourceVersion": "901",
                "labels": {"standby.dev/cluster": name}}}})
        .to_string()
    };
    let events = event("DELETED", "other") + "\n" + &event("DELETED", "db") + "\n";
    tokio::spawn(async move {
        serve(&mut server, 200, pods("900", &["db-1"])).await;
        let (_, send) = server.next_request().await.expect("a request");
        send.send_response(http::Response::new(events.into_bytes().into()));
        // The next watch stays open.
        server.next_request().await.expect("a request");
    });
    let all_synced = Fixture::with(client);
    let mut updates = all_synced.changes.subscribe();
    let _pods = all_synced
        .watch()
        .scoped(&watcher::Config::default(), |pod: &Pod, _| {
            cluster_of(pod).filter(|key| key.name == "db")
        });
    assert_eq!(updates.recv().await, Ok(Change::Everything));
    assert_eq!(
        updates.recv().await,
        Ok(Change::Cluster(test_support::key()))
    );
}

#[test]
fn deleted_hosts_are_dropped() {
    let host = |name: &str| Node {
        metadata: kube::api::ObjectMeta {
            name: Some(name.into()),
            ..Default::default()
        },
        ..Node::default()
    };
    let mut known = KnownHosts::default();
    assert!(known.saw(&host("a"), false) && known.saw(&host("b"), false));
    known.listed();
    assert!(!known.saw(&host("a"), false), "nothing changed");
    assert!(known.saw(&host("a"), true), "the host was deleted");
    assert_eq!(known.hosts.len(), 1);
    // The next list no longer contains `b`.
    known.saw(&host("c"), false);
    known.listed();
    assert_eq!(known.hosts.keys().collect::<Vec<_>>(), ["c"]);
}

#[tokio::test(start_paused = true)]
async fn unanswered_list_is_retried() {
    let (client, mut server) = test_support::server("shop");
    let api: Api<Pod> = Api::all(client);
    let script = tokio::spawn(async move {
        let _unanswered = server.next_request().await.expect("a request");
        serve(&mut server, 200, pods("900", &["db-1"])).await;
    });
    let events = relisting(api, watcher::Config::default());
    let mut listed = pin!(events.filter_map(async |event| match event {
        Ok(Event::InitApply(pod)) => Some(pod.name_any()),
        _ => None,
    }));
    let next = timeout(ms(API_LIST_MS * 2), listed.next()).await;
    assert_eq!(next.expect("in time").as_deref(), Some("db-1"));
    script.await.expect("script finishes");
}

#[tokio::test(start_paused = true)]
async fn idle_watch_restarts_within_a_minute() {
    let (watch_started, mut watches) = tokio::sync::mpsc::unbounded_channel();
    let client = test_support::mock_client(move |_, uri, _| {
        if uri.contains("watch=") {
            // Fails only after the test has finished.
            let _ = watch_started.send(Instant::now());
            return None;
        }
        Some((200, pods("900", &["db-1"])))
    });
    let all_synced = Fixture::with(client);
    let _hosts = all_synced.watch().hosts(Arc::default());
    let first = watches.recv().await.expect("a watch");
    let second = watches.recv().await.expect("a second watch");
    let silent = second - first;
    assert!(silent < ms(60_000), "{silent:?}");
}
