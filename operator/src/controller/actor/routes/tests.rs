use serde_json::{Value, json};
use standby_api::StandbyCluster;
use standby_operator_core::model::{NodeFacts, PodFacts, cluster_facts};
use standby_operator_core::plan::plan;
use standby_operator_core::reconciler::{Round, SpecContext};
use standby_operator_core::tracker::Tracker;

use crate::controller::actor::Actor;
use crate::controller::actor::work::WorkDone;
use crate::test_support::{
    Store, context, context_of, failure, key, labeled, mock_client, names_in, settings,
    storing_context,
};

const ENDPOINTS: &str = "endpoints/db-nodes";

/// A new actor, and a round in which `db-1` has an address and is not ready.
fn new_actor(existing: &[(&str, Value)]) -> (Actor, Round, Store) {
    let (context, store) = storing_context(existing);
    let mut actor = Actor::new(context.into(), key());
    let resource: StandbyCluster = serde_json::from_value(json!({
        "apiVersion": "standby.dev/v1alpha1", "kind": "StandbyCluster",
        "metadata": {"name": "db", "namespace": "shop", "uid": "c0ffee"},
        "spec": {"storage": {"size": "1Gi"}}
    }))
    .expect("a cluster");
    let spec_context = SpecContext {
        settings: &settings(),
        adopted_id: &|| None,
        highest_serial: &|| 0,
        name_conflict: &|_| None,
    };
    let moment = actor.context.clock.moment();
    let reconciler = &mut actor.reconciler;
    reconciler.load_spec(&resource, None, &spec_context, moment);
    let node = NodeFacts {
        pod: Some(PodFacts {
            ip: Some("10.0.0.1".into()),
            ..PodFacts::default()
        }),
        ..NodeFacts::default()
    };
    let mut facts = cluster_facts(&actor.cluster(), &resource);
    // A cluster that has yet to start publishes no address.
    facts.start.is_new = false;
    let nodes = [("db-1".to_owned(), node)].into();
    let observation = actor.reconciler.observation(facts, nodes, moment.wall);
    let plan = plan(&observation, &mut Tracker::default(), moment.now);
    (actor, Round { observation, plan }, store)
}

fn apply_main_objects(actor: &mut Actor) {
    actor.on_work_done(WorkDone {
        objects: Some((actor.cluster(), false)),
        ..WorkDone::default()
    });
}

/// Schedules the routes, and completes every batch that started. Returns their number.
async fn run_batches(actor: &mut Actor, round: &Round) -> usize {
    actor.start_batches(round, Vec::new());
    let started = actor.done_sender.strong_count() - 1;
    for _ in 0..started {
        let done = actor.done.recv().await.expect("the actor has a sender");
        actor.on_done(done);
    }
    started
}

#[tokio::test]
async fn services_wait_for_the_main_ones_and_only_changes_are_written() {
    let (mut actor, mut round, store) = new_actor(&[]);
    assert_eq!(run_batches(&mut actor, &round).await, 0);
    apply_main_objects(&mut actor);
    assert_eq!(run_batches(&mut actor, &round).await, 2);
    let slices = ["endpointslices/db-ha", "endpointslices/db-nodes"];
    let services = ["services/db-ha", "services/db-nodes"];
    assert_eq!(
        names_in(&store),
        [&[ENDPOINTS][..], &slices, &services].concat()
    );

    store.lock().clear();
    assert_eq!(run_batches(&mut actor, &round).await, 0);
    let node = round.observation.nodes.get_mut("db-1").unwrap();
    node.pod.as_mut().unwrap().ip = Some("10.0.0.9".into());
    assert_eq!(run_batches(&mut actor, &round).await, 1);
    assert_eq!(names_in(&store), [ENDPOINTS, slices[1]]);
    let addresses = store.lock()[ENDPOINTS]["subsets"][0]["addresses"].clone();
    assert_eq!(addresses, json!([{"hostname": "db-1", "ip": "10.0.0.9"}]));
    let endpoint = store.lock()[slices[1]]["endpoints"][0].clone();
    assert_eq!(endpoint["hostname"], "db-1");
    assert_eq!(endpoint["addresses"][0], "10.0.0.9");
}

#[tokio::test]
async fn a_foreign_service_gets_no_slice_and_holds_back_no_other() {
    let (mut actor, round, store) = new_actor(&[("services/db-ha", labeled("other"))]);
    apply_main_objects(&mut actor);
    for _ in 0..2 {
        run_batches(&mut actor, &round).await;
    }
    let expected = [
        ENDPOINTS,
        "endpointslices/db-nodes",
        "services/db-ha",
        "services/db-nodes",
    ];
    assert_eq!(names_in(&store), expected);
    let moment = actor.context.clock.moment();
    let facts = standby_operator_core::model::BackupFacts::default();
    let (status, _) = actor.reconciler.update_status(&round, &facts, moment);
    let conditions = status.conditions;
    let refused = conditions
        .iter()
        .find(|condition| condition.type_ == "ServiceRefused");
    assert!(refused.unwrap().message.contains("Service db-ha"));
}

#[tokio::test]
async fn a_paused_cluster_gets_nothing() {
    let (mut actor, mut round, _) = new_actor(&[]);
    apply_main_objects(&mut actor);
    round.plan.withheld = Some(Vec::new());
    assert_eq!(run_batches(&mut actor, &round).await, 0);
}

#[tokio::test(start_paused = true)]
async fn failed_endpoints_are_retried_unless_the_role_forbids_them() {
    for (code, reason, retries) in [(403, "Forbidden", 0), (500, "InternalError", 1)] {
        let (mut actor, round, _) = new_actor(&[]);
        let client = mock_client(move |method, uri, sent| {
            Some(match *method {
                http::Method::GET => (404, failure(404, "NotFound")),
                _ if uri.contains(ENDPOINTS) => (code, failure(code, reason)),
                _ => (200, sent),
            })
        });
        actor.context = context_of(client, context().0.caches).into();
        apply_main_objects(&mut actor);
        run_batches(&mut actor, &round).await;
        tokio::time::sleep(std::time::Duration::from_secs(1)).await;
        assert_eq!(run_batches(&mut actor, &round).await, retries, "{reason}");
        let conditions = actor.start_batches(&round, Vec::new()).status.conditions;
        assert!(
            conditions
                .iter()
                .all(|condition| condition.type_ != "ServiceRefused")
        );
    }
}
