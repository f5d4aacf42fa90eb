use http::Method;
use serde_json::json;
use standby_api::StandbyCluster;
use standby_operator_core::model::{NodeFacts, PvcFacts, cluster_facts};
use standby_operator_core::plan::plan;
use standby_operator_core::reconciler::{Round, SpecContext};
use standby_operator_core::tracker::Tracker;

use crate::controller::actor::{Actor, Done};
use crate::test_support::{context, context_of, failure, key, mock_client, settings};

/// An actor whose API server rejects every write for the group `eu`, and its first round.
fn actor_with_rejected_group() -> (Actor, Round) {
    let client = mock_client(|method, uri, sent| {
        Some(match *method {
            Method::GET => (404, failure(404, "NotFound")),
            _ if uri.contains("db-eu") => (403, failure(403, "Forbidden")),
            _ if uri.contains("/status") => (404, failure(404, "NotFound")),
            _ => (200, sent),
        })
    });
    let mut actor = Actor::new(context_of(client, context().0.caches).into(), key());
    let resource: StandbyCluster = serde_json::from_value(json!({
        "apiVersion": "standby.dev/v1alpha1", "kind": "StandbyCluster",
        "metadata": {"name": "db", "namespace": "shop", "uid": "c0ffee"},
        "spec": {"storage": {"size": "1Gi"}, "replicaGroups": [{"name": "eu"}]}
    }))
    .expect("a cluster");
    let spec_context = SpecContext {
        settings: &settings(),
        adopted_id: &|| None,
        highest_serial: &|| 0,
        name_conflict: &|_| None,
    };
    let moment = actor.context.clock.moment();
    actor
        .reconciler
        .load_spec(&resource, None, &spec_context, moment);
    let member = NodeFacts {
        pvc: Some(PvcFacts::default()),
        never_promoted: true,
        ..NodeFacts::default()
    };
    let facts = cluster_facts(&actor.cluster(), &resource);
    let nodes = [("db-eu-1".to_owned(), member)].into();
    let observation = actor.reconciler.observation(facts, nodes, moment.wall);
    let plan = plan(&observation, &mut Tracker::default(), moment.now);
    (actor, Round { observation, plan })
}

#[tokio::test]
async fn rejected_work_for_a_group_does_not_fail_the_batch_of_the_cluster() {
    let (mut actor, round) = actor_with_rejected_group();
    actor.schedule_background(&round, round.plan.actions.clone());
    for _ in 0..2 {
        match actor.done.recv().await.expect("two batches") {
            Done::Work(done) => assert_eq!((done.failed, done.actions.len()), (None, 6)),
            Done::Panicked(panic) => panic!("{panic}"),
            Done::Batch(done) => {
                let now = actor.context.clock.now();
                let events = actor.reconciler.finish_batch(*done, now);
                let messages: Vec<_> = events.iter().map(|event| &event.message).collect();
                let expected = [
                    "cannot apply Service db-eu-ro: Forbidden",
                    "cannot apply Secret db-eu-1-tls: Forbidden",
                ];
                assert_eq!(messages, expected);
            }
            Done::Endpoint(..) | Done::Status(_) => unreachable!("no other batch was started"),
        }
    }
}
