//! Tests of whole passes against a mock API server.

use http::Method;
use serde_json::{Value, json};
use standby_api::v1alpha1::{StandbyCluster, StandbyViewSpec};
use standby_core::{ClusterId, Epoch, NodeId, View};
use tokio::task::JoinHandle;

use super::*;
use crate::test_support::{Server, context, failure, key, serve};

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
