use http::Method;

use super::*;
use crate::controller::apply::finalizers;
use crate::test_support::{cluster, context, failure, labeled, serve, storing_context};

fn secret_named(name: &str, labels: &Value) -> Value {
    json!({"metadata": {"name": name, "uid": name, "labels": labels}})
}

#[tokio::test]
async fn adopted_pod_is_marked() {
    let (context, mut server) = context();
    let name = "db-1".to_owned();
    let uid = "restored".to_owned();
    let pod = Orphan::Pod { name, uid };
    let run = tokio::spawn(async move { orphan(&context, &cluster(), &pod).await });
    let (method, body) = serve(&mut server, 200, json!({"metadata": {}})).await;
    assert_eq!(method, Method::PATCH);
    let metadata = &body["metadata"];
    assert_eq!(metadata["uid"], "restored");
    assert_eq!(metadata["ownerReferences"][0]["uid"], "c0ffee");
    assert_eq!(metadata["annotations"][names::ANNOTATION_ADOPTED], "true");
    run.await.expect("task finishes").expect("it is adopted");
}

#[tokio::test]
async fn restored_secrets_are_adopted_with_the_ca_last_and_foreign_ones_are_not() {
    let (context, mut server) = context();
    let ours = labeled("db")["metadata"]["labels"].take();
    let authority = serde_json::from_value(secret_named("db-ca", &ours)).expect("a Secret");
    let mut cluster = cluster();
    cluster.storage.retain = false;
    let run = tokio::spawn(async move { secrets(&context, &cluster, &authority, &[]).await });
    serve(&mut server, 200, secret_named("db-client-tls", &ours)).await;
    let (_, first) = serve(&mut server, 200, json!({"metadata": {}})).await;
    serve(
        &mut server,
        200,
        secret_named("db-operator-tls", &json!({})),
    )
    .await;
    serve(&mut server, 404, failure(404, "NotFound")).await;
    serve(&mut server, 200, secret_named("db-ca", &ours)).await;
    let (_, last) = serve(&mut server, 200, json!({"metadata": {}})).await;
    assert_eq!(first["metadata"]["uid"], "db-client-tls");
    assert_eq!(last["metadata"]["uid"], "db-ca");
    run.await.expect("task finishes").expect("they are adopted");
}

#[tokio::test]
async fn retained_cas_lose_their_owner_and_are_not_adopted() {
    let cluster = cluster();
    let orphan = |name| secret_named(name, &labeled("db")["metadata"]["labels"]);
    let other = json!({"apiVersion": "v1", "kind": "ConfigMap", "name": "other", "uid": "other"});
    let mut feed = orphan("db-feed-ca");
    feed["metadata"]["ownerReferences"] = json!([meta::owner(&cluster), other]);
    let (context, store) = storing_context(&[
        ("secrets/db-ca", orphan("db-ca")),
        ("secrets/db-feed-ca", feed),
        ("secrets/db-operator-tls", orphan("db-operator-tls")),
    ]);
    let authority = serde_json::from_value(orphan("db-ca")).expect("a Secret");
    let adopted = secrets(&context, &cluster, &authority, &[]).await;
    adopted.expect("the owners are set");
    let owners = |name: &str| store.lock()[name]["metadata"]["ownerReferences"].clone();
    assert_eq!(owners("secrets/db-ca"), Value::Null);
    assert_eq!(owners("secrets/db-feed-ca"), json!([other]));
    assert_eq!(owners("secrets/db-operator-tls")[0]["uid"], "c0ffee");
}

#[tokio::test]
async fn cluster_is_released_only_after_its_retained_ca() {
    let cluster = cluster();
    let mut ca = secret_named("db-ca", &json!({}));
    ca["metadata"]["ownerReferences"] = json!([meta::owner(&cluster)]);
    let deleted = json!({
        "metadata": {"uid": "c0ffee", "deletionTimestamp": "2026-12-01T09:30:00Z"},
        "spec": {"storage": {"size": "1Gi"}},
    });
    let (context, mut server) = context();
    let run = tokio::spawn(async move { finalizers::release(&context, &cluster).await });
    serve(&mut server, 200, deleted).await;
    serve(&mut server, 404, failure(404, "NotFound")).await;
    serve(&mut server, 200, ca).await;
    let (_, patch) = serve(&mut server, 403, failure(403, "Forbidden")).await;
    assert_eq!(patch["metadata"]["ownerReferences"], json!([]));
    // The namespace is not terminating.
    serve(&mut server, 200, json!({"metadata": {}})).await;
    let error = run.await.expect("task finishes").unwrap_err();
    assert!(error.to_string().contains("retain Secret db-ca"), "{error}");
}
