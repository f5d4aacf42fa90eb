//! Tests of whole passes against a mock API server.

use http::Method;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::ByteString;
use serde_json::{Value, json};
use standby_api::names::ANNOTATION_PAUSED;
use standby_api::{ServerSecret, StandbyCluster, StandbyViewSpec};
use standby_core::{ClusterId, Epoch, NodeId, View};
use standby_operator_core::model::{Recorded, cluster_facts};
use standby_operator_core::resources::pki::Authority;
use tokio::task::JoinHandle;

use super::*;
use crate::test_support::{Server, context, failure, key, labeled, serve, storing_context};

fn resource() -> StandbyCluster {
    serde_json::from_value(json!({
        "apiVersion": "standby.dev/v1alpha1", "kind": "StandbyCluster",
        "metadata": {"name": "db", "namespace": "shop", "uid": "c0ffee", "generation": 1},
        "spec": {"storage": {"size": "1Gi"}}
    }))
    .expect("a cluster")
}

fn view_object() -> Value {
    let node = NodeId::new("db-1", "00000000000000a1");
    let view = View::first(ClusterId("c0ffee".into()), node);
    json!({"apiVersion": "standby.dev/v1alpha1", "kind": "StandbyView",
        "metadata": {"name": "db", "namespace": "shop", "resourceVersion": "41"},
        "spec": StandbyViewSpec::from(&view)})
}

fn start_pass() -> (JoinHandle<(Actor, Requeue)>, Server) {
    let (context, server) = context();
    let mut actor = Actor::new(context.into(), key());
    let pass = tokio::spawn(async move {
        let requeue = actor.run_pass(Ok(resource())).await;
        (actor, requeue)
    });
    (pass, server)
}

fn errors(actor: &Actor, step: &str) -> u64 {
    let errors = &actor.context.metrics.reconcile_errors;
    errors.with_label_values(&[step]).get()
}

#[tokio::test]
async fn first_pass_reads_the_identity_and_the_view_and_starts_background_work() {
    let (pass, mut server) = start_pass();
    serve(&mut server, 404, failure(404, "NotFound")).await;
    let (method, _) = serve(&mut server, 200, view_object()).await;
    assert_eq!(method, Method::GET);
    let (mut actor, _) = pass.await.expect("task finishes");
    assert_eq!(actor.reconciler.epoch(), Epoch(1));
    assert_eq!(errors(&actor, "dereference"), 0);
    let now = actor.context.clock.now();
    assert!(
        !actor.reconciler.background().try_start(now),
        "a batch is running"
    );
}

#[tokio::test]
async fn pass_is_retried_after_the_shortest_delay_if_either_read_fails() {
    for codes in [&[500][..], &[404, 500]] {
        let (pass, mut server) = start_pass();
        for code in codes {
            let reason = if *code == 404 {
                "NotFound"
            } else {
                "InternalError"
            };
            serve(&mut server, *code, failure(*code, reason)).await;
        }
        let (actor, requeue) = pass.await.expect("task finishes");
        assert_eq!(requeue.after.as_millis(), RETRY_MIN_MS);
        assert_eq!(errors(&actor, "dereference"), 1);
    }
}

#[tokio::test]
async fn expired_certificate_of_the_user_reaches_the_status_and_the_metrics_even_while_paused() {
    let long_ago = Timestamp::now() - SignedDuration::from_hours(11 * 365 * 24);
    let expired = Authority::new("db", "shop", long_ago).expect("a CA");
    let pem = ByteString(expired.certificate_pem().as_bytes().to_vec());
    for (name, is_paused, is_own) in [
        ("server", false, false),
        ("server", true, false),
        ("db-ca", false, false),
        ("db-ca", false, true),
    ] {
        let mut secret = labeled(if is_own { "db" } else { "other" });
        secret["data"] = json!({"tls.crt": pem});
        let (context, _) = storing_context(&[(&format!("secrets/{name}"), secret)]);
        context.metrics.per_cluster.track(&key());
        let mut resource = resource();
        resource.spec.tls.server_secret = Some(ServerSecret {
            name: "server".into(),
        });
        let paused = (ANNOTATION_PAUSED.to_owned(), is_paused.to_string());
        resource.metadata.annotations = Some([paused].into());

        let mut actor = Actor::new(context.into(), key());
        actor.run_pass(Ok(resource)).await;
        let mut is_batch_done = false;
        while !is_batch_done {
            let done = actor.done.recv().await.expect("the actor has a sender");
            is_batch_done = matches!(done, Done::Work(_));
            actor.on_done(done);
        }
        assert_eq!(
            actor.reconciler.has_expired_certificate(),
            !is_own,
            "{name}"
        );
        let text = actor.context.metrics.text().expect("text");
        let series = text.matches(&format!("secret=\"{name}\"")).count();
        assert_eq!(series, if is_own { 0 } else { 2 }, "{text}");
    }
}

/// The future lives as long as its cluster, so its size is paid for every cluster.
#[tokio::test]
async fn idle_future_holds_no_copy_of_the_actor() {
    let actor = Box::new(Actor::new(context().0.into(), key()));
    let future = actor.run(CancellationToken::new());
    assert!(
        size_of_val(&future) < 1024,
        "{} bytes",
        size_of_val(&future)
    );
}

#[tokio::test]
async fn a_scratch_copy_is_deleted_once_it_has_expired_and_only_as_it_was_read() {
    let scratch = |minutes| -> StandbyCluster {
        let expiry = Timestamp::now() + SignedDuration::from_mins(minutes);
        let mut copy = json!(resource());
        copy["metadata"]["resourceVersion"] = json!("7");
        copy["metadata"]["labels"] = json!({"standby.dev/scratch": "db"});
        copy["metadata"]["annotations"] = json!({"standby.dev/expires-at": expiry});
        copy["spec"]["instances"] = json!(1);
        copy["spec"]["bootstrap"] = json!({"restore": {"store": {"url": "s3://b"}}});
        serde_json::from_value(copy).expect("a cluster")
    };
    let (context, mut server) = context();
    let mut actor = Actor::new(context.into(), key());
    assert_eq!(actor.expire(&resource(), None).await, None);
    let left = actor.expire(&scratch(60), None).await.expect("a timer");
    assert!(left > Micros::from_millis(1_800_000), "{left:?}");

    let expired = scratch(-60);
    // A call would fail here, because nothing answers it yet.
    assert!(actor.expire(&expired, None).await.is_some());
    assert_eq!(errors(&actor, "release"), 0);

    actor.load_spec(Ok(resource()));
    let facts = cluster_facts(&actor.cluster(), &expired);
    let wall = Timestamp::now();
    let mut unstarted = actor.reconciler.observation(facts, BTreeMap::new(), wall);
    unstarted.recorded = Recorded::Absent;
    let conflict = serve(&mut server, 409, failure(409, "Conflict"));
    let (retry, (method, body)) = tokio::join!(actor.expire(&expired, Some(&unstarted)), conflict);
    assert_eq!(method, Method::DELETE);
    let preconditions = json!({"uid": "c0ffee", "resourceVersion": "7"});
    assert_eq!(body["preconditions"], preconditions);
    assert!(retry.is_some());
    assert_eq!(errors(&actor, "release"), 0);
}
