//! Tests of background work against an API server that rejects some requests.

use std::collections::BTreeMap;

use http::Method;
use k8s_openapi::api::core::v1::Secret;
use parking_lot::Mutex;
use serde_json::{Value, json};
use standby_api::reasons::EventReason;
use standby_operator_core::model::Replacement;
use standby_operator_core::spec::last_healthy::Revision;

use super::*;
use crate::test_support::{cluster, context, context_of, failure, key, mock_client, serve};

/// The mock API server's objects, by path.
type ObjectStore = Arc<Mutex<BTreeMap<String, Value>>>;

/// Creates a context whose API server stores every object except the one whose path ends in
/// `rejected`.
fn storing_context(rejected: &'static str) -> (Context, ObjectStore) {
    let store = ObjectStore::default();
    let all = store.clone();
    let client = mock_client(move |method, uri, sent| {
        let mut path = uri.split('?').next().unwrap_or_default().to_owned();
        if method == Method::POST {
            let name = sent["metadata"]["name"].as_str().unwrap_or_default();
            path = format!("{path}/{name}");
        }
        let mut all = all.lock();
        if method == Method::POST || method == Method::PATCH {
            if path.ends_with(rejected) {
                return Some((403, failure(403, "Forbidden")));
            }
            all.insert(path.clone(), sent);
        }
        let found = all.get(&path).cloned();
        Some(found.map_or_else(|| (404, failure(404, "NotFound")), |found| (200, found)))
    });
    let (unanswered, _) = context();
    (context_of(client, unanswered.caches), store)
}

fn work(actions: impl IntoIterator<Item = Action>) -> Work {
    let planned = |action| PlannedAction {
        action,
        why: "test".into(),
    };
    Work {
        users: UsersWork::default(),
        status_superseded: CancellationToken::new(),
        cluster: Arc::new(cluster()),
        tls: None,
        actions: actions.into_iter().map(planned).collect(),
        renewals: None,
        objects: None,
        supplied: None,
        slices: None,
        budget: None,
        orphans: Vec::new(),
        started: None,
        volumes: Vec::new(),
        classes: Vec::new(),
        status: None,
    }
}

fn create_pod(node: &str) -> Action {
    Action::CreatePod {
        node: node.into(),
        revision: Revision::Desired,
        may_share_host: false,
    }
}

fn holds(store: &ObjectStore, path: &str) -> bool {
    store.lock().keys().any(|stored| stored.ends_with(path))
}

#[tokio::test]
async fn name_conflict_does_not_block_later_steps() {
    let (context, mut server) = context();
    let work = Work {
        volumes: vec!["pv-2".into()],
        ..work([Action::CreatePvc {
            bytes: 1 << 30,
            node: "db-1".into(),
        }])
    };
    let run = tokio::spawn(async move { run(&context, &key(), work).await });
    serve(&mut server, 409, failure(409, "AlreadyExists")).await;
    serve(&mut server, 200, json!({"metadata": {"name": "db-1"}})).await;
    let (method, _) = serve(&mut server, 200, json!({"metadata": {"name": "pv-2"}})).await;
    assert_eq!(method, Method::GET);
    let done = run.await.expect("task finishes");
    assert!(done.volumes.is_known("pv-2"));
    assert_eq!(done.failed, Some("actions"));
    let emitted: Vec<_> = done.events.iter().map(|event| event.reason).collect();
    assert_eq!(emitted, [EventReason::NameTaken]);
}

/// For example, a user made it a load balancer with source ranges, which prevents changing the type
/// back.
#[tokio::test]
async fn rejected_service_does_not_block_other_objects() {
    let (context, store) = storing_context("/services/db-rw");
    let work = Work {
        objects: Some(vec!["db-1".into()]),
        budget: Some(Budget(Some(1))),
        ..work([create_pod("db-1")])
    };
    let done = run(&context, &key(), work).await;
    for outcome in [
        "/services/db-ro",
        "/poddisruptionbudgets/db",
        "/secrets/db-1-tls",
        "/pods/db-1",
    ] {
        assert!(holds(&store, outcome), "{outcome}");
    }
    assert_eq!(done.failed, None, "pods are not delayed");
    assert!(
        matches!(done.objects, Some((_, true))),
        "the objects are retried"
    );
    let emitted: Vec<_> = done.events.iter().map(|event| &event.message).collect();
    assert_eq!(emitted, ["cannot apply Service db-rw: Forbidden"]);
}

#[tokio::test]
async fn a_missing_secret_of_the_user_is_recorded_apart_until_it_arrives() {
    let (context, store) = storing_context("/nothing");
    let refused = async || {
        let mut work = work([]);
        let name = "late".to_owned();
        let tls = &mut Arc::make_mut(&mut work.cluster).pod.tls;
        tls.server_secret = Some(standby_api::ServerSecret { name });
        work.objects = Some(vec!["db-1".into()]);
        let outcomes = run(&context, &key(), work).await.outcomes.0;
        [Writer::Objects, Writer::UserObjects].map(|wanted| {
            let found = outcomes.iter().find(|(writer, _)| *writer == wanted);
            found.map(|(_, refusal)| refusal.is_some())
        })
    };
    assert_eq!(refused().await, [Some(false), Some(true)]);
    let secret =
        json!({"metadata": {"name": "late"}, "data": {"tls.crt": "YQ==", "tls.key": "YQ=="}});
    let path = format!("/api/v1/namespaces/{}/secrets/late", key().namespace);
    store.lock().insert(path, secret);
    assert_eq!(refused().await, [Some(false), Some(false)]);
}

#[tokio::test]
async fn refusal_of_an_object_is_rated_by_what_clients_lack() {
    for (rejected, writer, expected) in [
        ("/services/db-rw", Writer::Objects, Impact::Writes),
        ("/services/db-ro", Writer::Objects, Impact::Clients),
        ("/secrets/db-client-tls", Writer::Objects, Impact::Clients),
        ("/networkpolicies/db", Writer::Objects, Impact::Indirect),
        ("/pods/db-1", Writer::Actions, Impact::Indirect),
    ] {
        let (context, _) = storing_context(rejected);
        let work = Work {
            objects: Some(vec!["db-1".into()]),
            ..work([create_pod("db-1")])
        };
        let outcomes = run(&context, &key(), work).await.outcomes.0;
        let refused = outcomes
            .iter()
            .filter_map(|(writer, refusal)| refusal.as_ref().map(|(impact, _)| (*writer, *impact)));
        assert_eq!(
            refused.collect::<Vec<_>>(),
            [(writer, expected)],
            "{rejected}"
        );
    }
}

#[tokio::test]
async fn refused_adoption_is_reported_and_delays_nothing() {
    let (context, _) = storing_context("/standbyviews/db");
    let work = Work {
        orphans: vec![Orphan::View { uid: "7".into() }],
        ..work([])
    };
    let done = run(&context, &key(), work).await;
    assert_eq!(done.failed, None);
    let emitted: Vec<_> = done.events.iter().map(|event| &event.message).collect();
    assert_eq!(emitted, ["cannot adopt StandbyView db: Forbidden"]);
}

#[tokio::test]
async fn rejected_secret_blocks_only_its_own_pod() {
    let (context, store) = storing_context("/secrets/db-4-tls");
    let work = work([create_pod("db-4"), create_pod("db-2")]);
    let done = run(&context, &key(), work).await;
    assert!(
        !holds(&store, "/pods/db-4"),
        "the pod could not start without its Secret"
    );
    assert!(holds(&store, "/pods/db-2"));
    assert_eq!(done.failed, Some("actions"));
}

#[tokio::test]
async fn new_ca_reloads_the_identity_and_marks_certificates_outdated() {
    let (context, store) = storing_context("/nothing");
    let done = run(&context, &key(), work([create_pod("db-1")])).await;
    let stored = store.lock()["/api/v1/namespaces/shop/secrets/db-operator-tls"].clone();
    let stored: Secret = serde_json::from_value(stored).expect("a Secret");
    assert_eq!(
        done.tls.as_deref(),
        OperatorTls::from_secret(&stored).as_ref()
    );
    assert!(done.certificates_outdated);
    let next = Work {
        tls: done.tls,
        ..work([create_pod("db-2")])
    };
    let done = run(&context, &key(), next).await;
    assert!(!done.certificates_outdated, "the identity is unchanged");
}

#[tokio::test]
async fn a_refused_dry_run_is_reported_without_failing_the_batch() {
    for (rejected, is_refused) in [("/pods/db-1", true), ("nothing", false)] {
        let (context, _) = storing_context(rejected);
        let replace = Action::DeletePod {
            node: "db-1".into(),
            uid: "u1".into(),
            force: false,
            replacement: Some(Replacement {
                revision: Revision::Desired,
                dry_run: true,
            }),
        };
        let done = run(&context, &key(), work([replace])).await;
        let (writer, refusal) = &done.outcomes.0[0];
        assert_eq!((*writer, refusal.is_some()), (Writer::PodCheck, is_refused));
        assert_eq!((done.failed, done.events.len()), (None, is_refused.into()));
    }
}
