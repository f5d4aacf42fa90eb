use std::collections::BTreeMap;

use http::Method;
use serde_json::{Value, json};
use standby_operator_core::resources::endpoint_slice::{self, Family};
use standby_operator_core::resources::pvc;
use tokio_util::sync::CancellationToken;

use super::*;
use crate::controller::apply::users::UsersWork;
use crate::controller::apply::{actions, objects, services};
use crate::http::Readiness;
use crate::k8s::cache::Caches;
use crate::k8s::cache::view_watermark::ViewWatermarks;
use crate::test_support::{Store, cluster, context_of, failure, labeled, mock_client};

const OWN: [&str; 8] = [
    "networkpolicies/db.backup",
    "persistentvolumeclaims/db-1",
    "pods/db-1",
    "secrets/db-1-tls",
    "secrets/db-ca",
    "secrets/db-client-tls",
    "secrets/db-operator-tls",
    "standbyviews/db",
];
const FOREIGN: &str = "secrets/db-feed-ca";

fn with_team(team: &str) -> ValidatedCluster {
    let mut cluster = cluster();
    cluster.inherited.labels = [("team".to_owned(), team.to_owned())].into();
    cluster
}

fn existing() -> Store {
    let object = |path: &str| {
        let mut object = labeled(if path == FOREIGN { "other" } else { "db" });
        object["metadata"]["name"] = json!(path.rsplit('/').next());
        object["metadata"]["namespace"] = json!("shop");
        (path.to_owned(), object)
    };
    let all = OWN.into_iter().chain([FOREIGN]).map(object);
    Store::new(all.collect::<BTreeMap<_, _>>().into())
}

/// An operator that has just started. The API server refuses each call for which `refuses` holds.
async fn start(store: &Store, refuses: fn(&str, &Value) -> bool) -> Context {
    let store = store.clone();
    let client = mock_client(move |method, uri, sent| {
        let mut all = store.lock();
        let path = uri.split('?').next()?;
        let Some((_, path)) = path.split_once("/shop/") else {
            let kind = path.rsplit('/').next()?;
            let is_cached = ["pods", "persistentvolumeclaims"].contains(&kind);
            let items = all
                .iter()
                .filter(|(at, _)| is_cached && at.starts_with(kind));
            let items: Vec<_> = items.map(|(_, object)| object).collect();
            let list = json!({"metadata": {"resourceVersion": "1"}, "items": items});
            return (!uri.contains("watch=")).then_some((200, list));
        };
        if refuses(path, &sent) {
            return Some((403, failure(403, "Forbidden")));
        }
        let path = match *method {
            Method::POST => format!("{path}/{}", sent["metadata"]["name"].as_str()?),
            _ => path.to_owned(),
        };
        if method != Method::GET {
            json_patch::merge(all.entry(path.clone()).or_default(), &sent);
        }
        let found = all.get(&path).cloned();
        Some(found.map_or_else(|| (404, failure(404, "NotFound")), |found| (200, found)))
    });
    let stop = CancellationToken::new();
    let caches = Caches::start(&client, &[], ViewWatermarks::default(), &stop);
    caches.ready(&Readiness::default()).await;
    context_of(client, caches)
}

fn team_of(store: &Store, path: &str) -> Value {
    store.lock()[path]["metadata"]["labels"]["team"].clone()
}

#[tokio::test]
async fn existing_objects_follow_the_spec_across_restarts_and_foreign_ones_do_not() {
    let store = existing();
    for (cluster, team) in [
        (with_team("shop"), json!("shop")),
        (with_team("bank"), json!("bank")),
        (cluster(), Value::Null),
    ] {
        let context = start(&store, |_, _| false).await;
        update_all(&context, &cluster, &[]).await.unwrap();
        for path in OWN {
            assert_eq!(team_of(&store, path), team, "{path}");
        }
        assert_eq!(team_of(&store, FOREIGN), Value::Null);
    }
    let refusing = start(&store, |_, _| true).await;
    let updated = update_all(&refusing, &cluster(), &[]).await;
    updated.expect("without inherited metadata, no call is made");
}

#[tokio::test]
async fn an_interrupted_removal_is_reported_and_resumed() {
    let store = existing();
    let context = start(&store, |_, _| false).await;
    update_all(&context, &with_team("shop"), &[]).await.unwrap();
    let context = start(&store, |path, _| path == "secrets/db-ca").await;
    let error = update_all(&context, &cluster(), &[]).await.unwrap_err();
    assert!(error.to_string().contains("Secret db-ca"), "{error}");
    let context = start(&store, |_, _| false).await;
    update_all(&context, &cluster(), &[]).await.unwrap();
    assert!(OWN.iter().all(|path| team_of(&store, path).is_null()));
}

/// Writes a PVC and the read-write slice, and returns their labels.
async fn new_objects(refuses: fn(&str, &Value) -> bool) -> [Value; 2] {
    let (store, cluster) = (Store::default(), with_team("shop"));
    let context = start(&store, refuses).await;
    let pvc = pvc::volume_claim(&cluster, "db-1", 0);
    objects::create(&context, &cluster, "db-1", &pvc)
        .await
        .unwrap();
    let slice = endpoint_slice::read_write(&cluster, Family::V4, None);
    services::apply_slice(&context, &cluster, &slice, BACKGROUND)
        .await
        .unwrap();
    let slice = format!("endpointslices/{}", slice.name_any());
    ["persistentvolumeclaims/db-1", &slice].map(|path| team_of(&store, path))
}

fn has_team(sent: &Value) -> bool {
    !sent["metadata"]["labels"]["team"].is_null()
}

#[tokio::test]
async fn a_policy_may_demand_the_label_or_refuse_it_without_blocking_a_failover() {
    let demanded = Box::pin(new_objects(|_, sent| !sent.is_null() && !has_team(sent)));
    assert_eq!(demanded.await, [json!("shop"), json!("shop")]);
    let refused = Box::pin(new_objects(|_, sent| has_team(sent)));
    assert_eq!(refused.await, [Value::Null, Value::Null]);
}

#[tokio::test]
async fn every_applied_object_has_the_label() {
    let (store, cluster) = (Store::default(), with_team("shop"));
    let context = start(&store, |_, _| false).await;
    let pods = ["db-1".to_owned()];
    let outcome = Box::pin(actions::objects(
        &context,
        &cluster,
        &pods,
        &UsersWork::default(),
    ))
    .await;
    assert!(outcome.unwrap().failed.is_none());
    actions::budget(&context, &cluster, Some(2)).await.unwrap();
    let mut all = store.lock().clone();
    all.remove("standbyclusters/db");
    for path in [
        "secrets/db-ca",
        "secrets/db-1-tls",
        "services/db-rw",
        "poddisruptionbudgets/db",
    ] {
        assert!(all.contains_key(path), "{path}");
    }
    all.retain(|_, object| !has_team(object));
    assert_eq!(all, BTreeMap::new());
}
