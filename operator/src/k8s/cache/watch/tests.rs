//! Caches against a scripted API server.

use std::pin::pin;

use k8s_openapi::api::core::v1::Pod;
use serde_json::json;
use tokio::time::Instant;

use super::*;
use crate::k8s::cache::labelled_with;
use crate::test_support::{self, failure, serve};

fn pods(version: &str, names: &[&str]) -> serde_json::Value {
    let items: Vec<_> = names
        .iter()
        .map(|name| json!({"metadata": {"name": name, "namespace": "shop"}}))
        .collect();
    json!({"kind": "PodList", "apiVersion": "v1", "metadata": {"resourceVersion": version},
        "items": items})
}

/// What a watch of all namespaces needs.
struct Whole {
    client: Client,
    stop: CancellationToken,
    changes: broadcast::Sender<Change>,
    filled: Filled,
}

impl Whole {
    fn with(client: Client) -> Self {
        Self {
            client,
            stop: CancellationToken::new(),
            changes: broadcast::channel(8).0,
            filled: Filled::default(),
        }
    }

    fn watch(&self) -> Watch<'_> {
        Watch {
            client: &self.client,
            namespaces: &[],
            stop: &self.stop,
            changes: &self.changes,
            filled: &self.filled,
        }
    }
}

/// What is asked for after a watch was answered with `code`.
async fn asked_after(code: u16) -> String {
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
        () = events.for_each(async |_| {}) => unreachable!("a watch has no end"),
    }
}

#[tokio::test]
async fn only_an_api_server_that_asks_for_patience_is_spared_a_new_list() {
    let query = asked_after(429).await;
    let goes_on = query.contains("watch=") && query.contains("resourceVersion=900");
    assert!(goes_on, "{query}");
    let query = asked_after(503).await;
    assert!(!query.contains("watch="), "{query}");
}

#[tokio::test]
async fn a_watch_that_failed_begins_with_a_list_so_that_a_store_put_back_is_seen() {
    let (client, mut server) = test_support::server("shop");
    let api: Api<Pod> = Api::all(client);
    let script = tokio::spawn(async move {
        serve(&mut server, 200, pods("900", &["db-1"])).await;
        serve(&mut server, 500, failure(500, "the store is put back")).await;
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
        match events.next().await.expect("it goes on") {
            Ok(Event::InitApply(pod)) => listed.push(pod.name_any()),
            Ok(_) => {}
            Err(_) => failures += 1,
        }
    }
    assert_eq!(
        (listed, failures),
        (vec!["db-1".to_owned(), "db-2".to_owned()], 1)
    );
    let query = script.await.expect("the script ended");
    assert!(!query.contains("watch="), "a list, not a watch: {query}");
}

#[tokio::test(start_paused = true)]
async fn a_list_after_a_watch_that_broke_is_counted() {
    let (client, mut server) = test_support::server("shop");
    tokio::spawn(async move {
        serve(&mut server, 200, pods("900", &["db-1"])).await;
        serve(&mut server, 500, failure(500, "the store is put back")).await;
        serve(&mut server, 200, pods("100", &["db-1"])).await;
        // The next watch stays open.
        server.next_request().await.expect("a request");
    });
    let whole = Whole::with(client);
    let mut news = whole.changes.subscribe();
    let lists = Arc::<AtomicU64>::default();
    let _pods = whole
        .watch()
        .scoped(&watcher::Config::default(), &lists, |pod: &Pod, _| {
            labelled_with(pod)
        });
    for count in 1..=2 {
        // Told when it has been counted.
        assert_eq!(news.recv().await, Ok(Change::Everything));
        assert_eq!(lists.load(Ordering::Acquire), count);
    }
}

#[tokio::test(start_paused = true)]
async fn an_object_that_goes_wakes_nobody_unless_it_is_somebodys() {
    let (client, mut server) = test_support::server("shop");
    let event = |kind: &str, name: &str| {
        json!({"type": kind, "object": {"kind": "Pod", "apiVersion": "v1",
            "metadata": {"name": name, "namespace": "shop", "resourceVersion": "901",
                "labels": {"standby.dev/cluster": name}}}})
        .to_string()
    };
    let events = event("DELETED", "nobodys") + "\n" + &event("DELETED", "db") + "\n";
    tokio::spawn(async move {
        serve(&mut server, 200, pods("900", &["db-1"])).await;
        let (_, send) = server.next_request().await.expect("a request");
        send.send_response(http::Response::new(events.into_bytes().into()));
        // The next watch stays open.
        server.next_request().await.expect("a request");
    });
    let whole = Whole::with(client);
    let mut news = whole.changes.subscribe();
    let _pods = whole.watch().scoped(
        &watcher::Config::default(),
        &Arc::default(),
        |pod: &Pod, _| labelled_with(pod).filter(|key| key.name == "db"),
    );
    assert_eq!(news.recv().await, Ok(Change::Everything));
    assert_eq!(news.recv().await, Ok(Change::Cluster(test_support::key())));
}

#[test]
fn hosts_that_are_gone_are_forgotten() {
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
    assert!(known.saw(&host("a"), true), "it went");
    assert_eq!(known.hosts.len(), 1);
    // A list that no longer holds the other one.
    known.saw(&host("c"), false);
    known.listed();
    assert_eq!(known.hosts.keys().collect::<Vec<_>>(), ["c"]);
}

#[tokio::test(start_paused = true)]
async fn a_list_that_is_never_answered_is_asked_for_again() {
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
    script.await.expect("the script ended");
}

#[tokio::test(start_paused = true)]
async fn a_watch_on_which_nothing_comes_is_begun_anew_within_a_minute() {
    let (begun, mut watches) = tokio::sync::mpsc::unbounded_channel();
    let client = test_support::answering(move |_, uri, _| {
        if uri.contains("watch=") {
            // Fails only when the test has ended.
            let _ = begun.send(Instant::now());
            return None;
        }
        Some((200, pods("900", &["db-1"])))
    });
    let whole = Whole::with(client);
    let _hosts = whole.watch().hosts(Arc::default());
    let first = watches.recv().await.expect("a watch");
    let second = watches.recv().await.expect("another one");
    let silent = second - first;
    assert!(silent < ms(60_000), "{silent:?}");
}
