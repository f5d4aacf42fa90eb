use http::Method;
use jiff::SignedDuration;
use kube::ResourceExt;
use serde_json::json;

use super::*;
use crate::test_support::{cluster, context, failure, key, serve, serve_echo};

/// A recently deleted cluster with the same name, and `deletionPolicy: Delete`.
fn earlier() -> ValidatedCluster {
    let mut earlier = cluster();
    earlier.uid = "earlier".into();
    earlier.storage.retain = false;
    earlier
}

#[tokio::test]
async fn ca_of_an_earlier_cluster_is_not_reused() {
    let (context, mut server) = context();
    let ca = Authority::new("db", "shop", Timestamp::now()).expect("a CA");
    let stored = json!(secret::authority(&earlier(), &ca));
    let run = tokio::spawn(async move { ensure(&context, &cluster(), &[]).await });
    serve(&mut server, 200, stored.clone()).await;
    let (method, _) = serve(&mut server, 409, failure(409, "AlreadyExists")).await;
    assert_eq!(method, Method::POST, "must create, not update");
    serve(&mut server, 200, stored).await;
    let error = run
        .await
        .expect("task finishes")
        .expect_err("the old Secret still exists");
    assert!(matches!(error, StepError::LeftOver { .. }), "{error}");
    let more = server.next_request().await;
    assert!(more.is_none(), "the old CA issues nothing");
}

#[tokio::test]
async fn missing_secret_is_not_created_while_paused() {
    let (context, mut server) = context();
    let ca = Authority::new("db", "shop", Timestamp::now()).expect("a CA");
    let run =
        tokio::spawn(async move { renew(&context, &cluster(), &[], &UsersWork::default()).await });
    serve(&mut server, 200, json!(secret::authority(&cluster(), &ca))).await;
    let (method, _) = serve(&mut server, 404, failure(404, "NotFound")).await;
    assert_eq!(method, Method::GET);
    let outcome = run.await.expect("task finishes").expect("no error");
    assert!(outcome.tls.is_none() && outcome.failed.is_none());
    let more = server.next_request().await;
    assert!(more.is_none(), "nothing is created");
}

#[tokio::test]
async fn certificates_of_a_paused_cluster_are_renewed_before_they_expire() {
    let (context, mut server) = context();
    let now = Timestamp::now();
    let ca = Authority::new("db", "shop", now).expect("a CA");
    let long_ago = now - SignedDuration::from_hours(24 * 3 * 365);
    let issue = |subject, at| ca.issue(subject, at).expect("certificate is issued");
    let stored = json!(secret::authority(&cluster(), &ca));
    let client = json!(secret::leaf(
        &cluster(),
        "db-client-tls".into(),
        &issue(&Subject::Client, long_ago)
    ));
    let operator = json!(secret::leaf(
        &cluster(),
        "db-operator-tls".into(),
        &issue(&Subject::Operator, now)
    ));
    let run =
        tokio::spawn(async move { renew(&context, &cluster(), &[], &UsersWork::default()).await });
    for secret in [&stored, &operator, &stored, &client, &client] {
        serve(&mut server, 200, secret.clone()).await;
    }
    let (method, _) = serve(&mut server, 200, client).await;
    assert_eq!(method, Method::PATCH, "the client certificate had expired");
    serve(&mut server, 200, operator).await;
    let outcome = run.await.expect("task finishes").expect("no error");
    assert!(outcome.issued_any && outcome.failed.is_none());
}

#[tokio::test]
async fn secret_of_an_earlier_cluster_is_not_overwritten() {
    let (context, mut server) = context();
    let now = Timestamp::now();
    let ca = Authority::new("db", "shop", now).expect("a CA");
    let subject = Subject::Node {
        cluster: "db",
        namespace: "shop",
        pod: "db-1",
    };
    let issue = |subject: &Subject<'_>| ca.issue(subject, now).expect("certificate is issued");
    let client = json!(secret::leaf(
        &cluster(),
        "db-client-tls".into(),
        &issue(&Subject::Client)
    ));
    let node = json!(secret::node(&earlier(), "db-1", &issue(&subject)));
    let operator = json!(secret::leaf(
        &cluster(),
        "db-operator-tls".into(),
        &issue(&Subject::Operator)
    ));
    let stored = json!(secret::authority(&cluster(), &ca));
    let pods = ["db-1".to_owned()];
    let run = tokio::spawn(async move { ensure(&context, &cluster(), &pods).await });
    serve(&mut server, 200, stored).await;
    serve(&mut server, 200, client).await;
    serve(&mut server, 200, node).await;
    let (method, _) = serve(&mut server, 409, failure(409, "AlreadyExists")).await;
    assert_eq!(method, Method::POST, "must create, not update");
    serve(&mut server, 200, operator).await;
    let outcome = run.await.expect("task finishes");
    outcome.expect_err("the pod must not start with a Secret that is about to be deleted");
}

#[tokio::test]
async fn identity_of_an_earlier_cluster_is_ignored() {
    let now = Timestamp::now();
    let ca = Authority::new("db", "shop", now).expect("a CA");
    let issued = ca
        .issue(&Subject::Operator, now)
        .expect("certificate is issued");
    let stored = |cluster: &ValidatedCluster| {
        json!(secret::leaf(cluster, "db-operator-tls".into(), &issued))
    };
    for (stored, taken) in [(stored(&earlier()), false), (stored(&cluster()), true)] {
        let (context, mut server) = context();
        let uid = cluster().uid;
        let run = tokio::spawn(async move { identity(&context, &key(), &uid).await });
        serve(&mut server, 200, stored).await;
        let found = run.await.expect("task finishes").expect("read succeeds");
        assert_eq!(found.is_some(), taken);
    }
}

#[tokio::test]
async fn a_feed_adds_certificates_from_its_own_ca() {
    let (context, mut server) = context();
    let now = Timestamp::now();
    let mut home = cluster();
    home.storage.retain = false;
    home.sites.feed = serde_json::from_value(json!({"sites": [{"name": "b"}]})).expect("a feed");
    let [ca, feed] =
        ["db", "feed.db"].map(|holder| Authority::new(holder, "shop", now).expect("a CA"));
    let issue = |subject: &Subject<'_>| ca.issue(subject, now).expect("certificate is issued");
    let subject = Subject::of_node("db", "shop", "db-1");
    let before_feed = [
        secret::authority(&home, &ca),
        secret::named_authority(&home, "db-feed-ca".into(), &feed),
        secret::leaf(&home, "db-client-tls".into(), &issue(&Subject::Client)),
        secret::node(&home, "db-1", &issue(&subject)),
    ];
    let operator = json!(secret::leaf(
        &home,
        "db-operator-tls".into(),
        &issue(&Subject::Operator)
    ));
    let run = tokio::spawn(async move {
        ensure_all(&context, &home, &["db-1".into()], &UsersWork::default()).await
    });
    for stored in before_feed {
        serve(&mut server, 200, json!(stored)).await;
    }
    let (_, node) = serve_echo(&mut server).await;
    serve(&mut server, 200, operator).await;
    serve(&mut server, 404, failure(404, "NotFound")).await;
    let (_, site) = serve_echo(&mut server).await;
    let outcome = run.await.expect("task finishes").expect("no error");
    assert!(outcome.failed.is_none());

    let [node, site]: [Secret; 2] = serde_json::from_value(json!([node, site])).expect("Secrets");
    let names = extra_names(&cluster(), "db-1");
    assert_eq!(ca.renewal_with(&node, &subject, &names, now), None);
    assert_eq!(feed.renewal(&node, &Subject::Feed, now), None);
    assert_eq!(site.name_any(), "db-site-b");
    assert_eq!(feed.renewal(&site, &Subject::Site("b"), now), None);
}
