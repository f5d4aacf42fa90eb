use http::Method;

use super::*;
use crate::test_support::{cluster, context, failure, serve};

fn secret_named(name: &str, labels: &Value) -> Value {
    json!({"metadata": {"name": name, "uid": name, "labels": labels}})
}

#[tokio::test]
async fn adopted_pod_is_marked() {
    let (context, mut server) = context();
    let (name, uid) = ("db-1".to_owned(), "restored".to_owned());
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
    let ours = json!({names::LABEL_CLUSTER: "db"});
    let authority = serde_json::from_value(secret_named("db-ca", &ours)).expect("a Secret");
    let run = tokio::spawn(async move { secrets(&context, &cluster(), &authority, &[]).await });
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
