//! Pieces of work against an API server that refuses some of it.

use std::collections::BTreeMap;

use http::Method;
use k8s_openapi::api::core::v1::Secret;
use parking_lot::Mutex;
use serde_json::{Value, json};

use super::*;
use crate::test_support::{answering, cluster, context, context_of, failure, key, serve};

/// What an API server keeps, by path.
type Kept = Arc<Mutex<BTreeMap<String, Value>>>;

/// A context whose API server keeps what it is sent, but for one object that it refuses.
fn keeping(refused: &'static str) -> (Context, Kept) {
    let kept = Kept::default();
    let all = kept.clone();
    let client = answering(move |method, uri, sent| {
        let mut path = uri.split('?').next().unwrap_or_default().to_owned();
        if method == Method::POST {
            let name = sent["metadata"]["name"].as_str().unwrap_or_default();
            path = format!("{path}/{name}");
        }
        let mut all = all.lock();
        if method == Method::POST || method == Method::PATCH {
            if path.ends_with(refused) {
                return Some((403, failure(403, "Forbidden")));
            }
            all.insert(path.clone(), sent);
        }
        let found = all.get(&path).cloned();
        Some(found.map_or_else(|| (404, failure(404, "NotFound")), |found| (200, found)))
    });
    let (unanswered, _) = context();
    (context_of(client, unanswered.stores), kept)
}

fn work(actions: impl IntoIterator<Item = Action>) -> Work {
    let planned = |action| PlannedAction {
        action,
        why: "of the test".into(),
    };
    Work {
        cluster: Arc::new(cluster()),
        tls: None,
        actions: actions.into_iter().map(planned).collect(),
        renews: None,
        objects: None,
        slices: None,
        budget: None,
        volumes: Vec::new(),
        classes: Vec::new(),
        status: None,
    }
}

fn create_pod(node: &str) -> Action {
    Action::CreatePod { node: node.into() }
}

fn holds(kept: &Kept, path: &str) -> bool {
    kept.lock().keys().any(|kept| kept.ends_with(path))
}

#[tokio::test]
async fn a_name_that_is_taken_keeps_no_later_step_up() {
    let (context, mut server) = context();
    let work = Work {
        volumes: vec!["pv-2".into()],
        ..work([Action::CreatePvc {
            node: "db-1".into(),
        }])
    };
    let run = tokio::spawn(async move { run(&context, &key(), work).await });
    serve(&mut server, 409, failure(409, "AlreadyExists")).await;
    serve(&mut server, 200, json!({"metadata": {"name": "db-1"}})).await;
    let (method, _) = serve(&mut server, 200, json!({"metadata": {"name": "pv-2"}})).await;
    assert_eq!(method, Method::GET);
    let done = run.await.expect("it ends");
    assert!(done.volumes.know("pv-2"));
    assert_eq!(done.failed, Some("actions"));
    let told: Vec<_> = done.notices.iter().map(|notice| notice.reason).collect();
    assert_eq!(told, ["NameTaken"]);
}

/// As when somebody made it a load balancer for some addresses only: it cannot become what it was.
#[tokio::test]
async fn a_service_that_is_refused_keeps_nothing_else_up() {
    let (context, kept) = keeping("/services/db-rw");
    let work = Work {
        objects: Some(vec!["db-1".into()]),
        budget: Some(Budget(Some(1))),
        ..work([create_pod("db-1")])
    };
    let done = run(&context, &key(), work).await;
    for made in [
        "/services/db-ro",
        "/poddisruptionbudgets/db",
        "/secrets/db-1-tls",
        "/pods/db-1",
    ] {
        assert!(holds(&kept, made), "{made}");
    }
    assert_eq!(done.failed, None, "pods wait for nothing");
    assert!(matches!(done.objects, Some((_, true))), "it is tried again");
    let told: Vec<_> = done.notices.iter().map(|notice| &notice.message).collect();
    assert_eq!(told, ["cannot apply Service db-rw: Forbidden"]);
}

#[tokio::test]
async fn a_pod_whose_secret_is_refused_is_not_made_and_the_others_are() {
    let (context, kept) = keeping("/secrets/db-4-tls");
    let work = work([create_pod("db-4"), create_pod("db-2")]);
    let done = run(&context, &key(), work).await;
    assert!(!holds(&kept, "/pods/db-4"), "it could not start");
    assert!(holds(&kept, "/pods/db-2"));
    assert_eq!(done.failed, Some("actions"));
}

#[tokio::test]
async fn the_identity_of_a_ca_that_was_made_with_a_pod_is_taken_and_the_others_are_looked_at() {
    let (context, kept) = keeping("/nothing");
    let done = run(&context, &key(), work([create_pod("db-1")])).await;
    let stored = kept.lock()["/api/v1/namespaces/shop/secrets/db-operator-tls"].clone();
    let stored: Secret = serde_json::from_value(stored).expect("a Secret");
    assert_eq!(
        done.tls.as_deref(),
        OperatorTls::from_secret(&stored).as_ref()
    );
    assert!(done.outdated);
    let next = Work {
        tls: done.tls,
        ..work([create_pod("db-2")])
    };
    let done = run(&context, &key(), next).await;
    assert!(!done.outdated, "it is the same");
}
