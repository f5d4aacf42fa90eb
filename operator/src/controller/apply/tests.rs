//! Tests of the safety-relevant API calls against a mock API server.

use http::Method;
use k8s_openapi::api::core::v1::Secret;
use serde_json::{Value, json};
use standby_api::DataLoss;
use standby_core::{ClusterId, NodeId, View, ViewChange};
use standby_operator_core::model::{Action, PlannedAction, Precondition, Recovery};
use standby_operator_core::reconciler::{Endpoint, RecordError, ViewRecord, prepare_write};
use standby_operator_core::resources::endpoint_slice::Family;
use standby_operator_core::resources::pki::{Authority, Subject, extra_names};
use standby_operator_core::resources::secret;
use standby_operator_core::spec::last_healthy::Revision;

use super::{StepError, actions, endpoints, finalizers, pki, storage, view};
use crate::context::Context;
use crate::k8s::call;
use crate::test_support::{Server, cluster, context, failure, key, serve, serve_echo};

fn node(serial: u32) -> NodeId {
    NodeId::new(format!("db-{serial}"), format!("{serial:016x}"))
}

fn first() -> View {
    View::first(ClusterId("c0ffee".into()), node(1))
}

fn healthy() -> View {
    first().with_synchronous([node(2)].into())
}

fn stored(view: &View, version: &str) -> Value {
    json!({
        "apiVersion": "standby.dev/v1alpha1", "kind": "StandbyView",
        "metadata": {"name": "db", "namespace": "shop", "resourceVersion": version,
            "finalizers": ["standby.dev/view"]},
        "spec": standby_api::StandbyViewSpec::from(view),
    })
}

/// Records a view with the same calls that a reconcile pass makes.
async fn record(
    context: &Context,
    known: &mut ViewRecord,
    next: &View,
    precondition: &Precondition,
) -> Result<(ViewChange, View), StepError> {
    let current = match known.take_object() {
        Some(object) => Some(object),
        None => view::read(context, &key(), call::FAILOVER).await?,
    };
    let (write, change) = prepare_write(&cluster(), current, next, precondition, &[])?;
    let stored = view::write(context, &key(), &write).await?;
    Ok((change, known.on_written(stored, jiff::Timestamp::now())?))
}

/// Records a view without a previous read, so the object is read live first.
async fn record_once(
    context: &Context,
    next: &View,
    precondition: &Precondition,
) -> Result<ViewChange, StepError> {
    let recorded = record(context, &mut ViewRecord::default(), next, precondition).await;
    recorded.map(|(change, _)| change)
}

fn is_superseded(error: &StepError) -> bool {
    matches!(error, StepError::Record(RecordError::Superseded))
}

fn is_conflict(error: &StepError) -> bool {
    matches!(error, StepError::Api(error) if error.is_conflict())
}

#[tokio::test]
async fn second_view_is_written_without_another_read() {
    let (context, mut server) = context();
    let first_next = healthy().promote(node(2));
    let second_next = first_next.with_synchronous([node(1)].into());
    let one = first_next.clone();
    let two = second_next.clone();
    let run = tokio::spawn(async move {
        let mut known = ViewRecord::default();
        record(&context, &mut known, &one, &Precondition::View(healthy())).await?;
        record(&context, &mut known, &two, &Precondition::View(one)).await
    });
    serve(&mut server, 200, stored(&healthy(), "41")).await;
    serve(&mut server, 200, stored(&first_next, "42")).await;
    let (method, written) = serve(&mut server, 200, stored(&second_next, "43")).await;
    assert_eq!(method, Method::PUT);
    assert_eq!(written["metadata"]["resourceVersion"], "42");
    let owners = &written["metadata"]["ownerReferences"];
    assert_eq!(*owners, Value::Null, "a failover adopts nothing");
    run.await.expect("task finishes").expect("view is recorded");
}

/// The installed CRD is older than the operator and has no `run` field.
#[tokio::test]
async fn fields_dropped_by_the_api_server_are_not_part_of_the_recorded_view() {
    let (context, mut server) = context();
    let next = healthy().promote(node(2));
    let planned = next.clone().led_by("run-1");
    let run = tokio::spawn(async move {
        let mut known = ViewRecord::default();
        let precondition = Precondition::View(healthy());
        record(&context, &mut known, &planned, &precondition).await
    });
    serve(&mut server, 200, stored(&healthy(), "41")).await;
    serve(&mut server, 200, stored(&next, "42")).await;
    let (_, recorded) = run.await.expect("task finishes").expect("view is recorded");
    assert_eq!(recorded, next);
}

#[tokio::test]
async fn approved_loss_is_written_to_the_view_and_its_annotation() {
    let (context, mut server) = context();
    let lost = DataLoss {
        epoch: 3,
        node: "db-3".into(),
        from: 90,
        loses_up_to: Some(100),
        by: "admin".into(),
        why: "both disks failed".into(),
        time: k8s_openapi::apimachinery::pkg::apis::meta::v1::Time(jiff::Timestamp::UNIX_EPOCH),
    };
    let next = healthy()
        .promote_with_loss(node(3), standby_core::Index(100))
        .without_loss();
    let planned = next.clone();
    let record_of_loss = lost.clone();
    let run = tokio::spawn(async move {
        let mut known = ViewRecord::default();
        let precondition = Precondition::DataLoss {
            view: healthy(),
            record: record_of_loss,
        };
        let change = record(&context, &mut known, &planned, &precondition).await;
        (change, known.losses().to_vec())
    });
    serve(&mut server, 200, stored(&healthy(), "41")).await;
    let (_, written) = serve_echo(&mut server).await;
    assert_eq!(written["spec"]["consent"]["kind"], "acceptDataLoss");
    assert_eq!(written["spec"]["consent"]["by"], "admin");
    let kept = &written["metadata"]["annotations"]["standby.dev/data-loss"];
    assert!(kept.as_str().expect("kept").contains("both disks failed"));
    let (change, losses) = run.await.expect("task finishes");
    change.expect("view is recorded");
    assert_eq!(losses, [lost]);
}

#[tokio::test]
async fn promotion_is_conditional_on_the_live_version() {
    let (context, mut server) = context();
    let next = healthy().promote(node(2));
    let planned = next.clone();
    let run = tokio::spawn(async move {
        record_once(&context, &planned, &Precondition::View(healthy())).await
    });
    let (method, _) = serve(&mut server, 200, stored(&healthy(), "41")).await;
    assert_eq!(method, Method::GET);
    let (method, written) = serve(&mut server, 200, stored(&next, "42")).await;
    assert_eq!(method, Method::PUT);
    assert_eq!(written["metadata"]["resourceVersion"], "41");
    assert_eq!(written["spec"]["epoch"], 3);
    assert_eq!(written["spec"]["primary"], node(2).to_string());
    let change = run.await.expect("task finishes").expect("view is recorded");
    assert_eq!(change, ViewChange::Promoted);
}

#[tokio::test]
async fn stale_plan_is_not_written() {
    let (context, mut server) = context();
    let run = tokio::spawn(async move {
        let next = healthy().promote(node(2));
        record_once(&context, &next, &Precondition::View(healthy())).await
    });
    let other = healthy().promote(node(1));
    serve(&mut server, 200, stored(&other, "42")).await;
    let error = run
        .await
        .expect("task finishes")
        .expect_err("the plan is stale");
    assert!(is_superseded(&error), "{error}");
    assert!(
        server.next_request().await.is_none(),
        "no write was attempted"
    );
}

#[tokio::test]
async fn write_that_loses_a_race_is_a_conflict() {
    let (context, mut server) = context();
    let run = tokio::spawn(async move {
        let next = healthy().promote(node(2));
        record_once(&context, &next, &Precondition::View(healthy())).await
    });
    serve(&mut server, 200, stored(&healthy(), "41")).await;
    serve(&mut server, 409, failure(409, "Conflict")).await;
    let error = run
        .await
        .expect("task finishes")
        .expect_err("another writer was first");
    assert!(is_conflict(&error), "{error}");
}

#[tokio::test]
async fn first_view_is_created_and_never_overwrites() {
    let (context, mut server) = context();
    let run = tokio::spawn(async move {
        let once = record_once(&context, &first(), &Precondition::NoView)
            .await
            .is_ok();
        let twice = record_once(&context, &first(), &Precondition::NoView).await;
        (once, twice)
    });
    serve(&mut server, 404, failure(404, "NotFound")).await;
    let (method, made) = serve(&mut server, 201, stored(&first(), "1")).await;
    assert_eq!(method, Method::POST);
    assert_eq!(made["metadata"]["finalizers"], json!(["standby.dev/view"]));
    serve(&mut server, 200, stored(&first(), "1")).await;
    let (once, twice) = run.await.expect("task finishes");
    assert!(once);
    assert!(twice.is_err_and(|error| is_superseded(&error)));
}

#[tokio::test]
async fn create_that_loses_a_race_is_a_conflict() {
    let (context, mut server) = context();
    let run =
        tokio::spawn(async move { record_once(&context, &first(), &Precondition::NoView).await });
    serve(&mut server, 404, failure(404, "NotFound")).await;
    serve(&mut server, 409, failure(409, "AlreadyExists")).await;
    let error = run
        .await
        .expect("task finishes")
        .expect_err("the view already exists");
    assert!(is_conflict(&error), "{error}");
}

#[tokio::test]
async fn recovered_view_lists_its_evidence() {
    let (context, mut server) = context();
    let next = healthy().promote(node(1));
    let planned = next.clone();
    let run = tokio::spawn(async move {
        let recovery = Recovery {
            loses_up_to: None,
            above: healthy().epoch,
            evidence: "db-1 epoch 2".into(),
            approval: None,
        };
        let precondition = Precondition::Recovery {
            recorded: None,
            recovery,
            record: None,
        };
        record_once(&context, &planned, &precondition).await
    });
    serve(&mut server, 404, failure(404, "NotFound")).await;
    let (_, made) = serve(&mut server, 201, stored(&next, "1")).await;
    assert_eq!(made["spec"]["consent"]["kind"], "recovery");
    assert_eq!(made["spec"]["consent"]["epoch"], 3);
    assert_eq!(made["spec"]["consent"]["mayLose"], "nothing: db-1 epoch 2");
    run.await.expect("task finishes").expect("view is recorded");
}

async fn execute(context: &Context, actions: &[Action]) -> Result<(), StepError> {
    let planned: Vec<PlannedAction> = actions
        .iter()
        .map(|action| PlannedAction {
            action: action.clone(),
            why: "test".into(),
        })
        .collect();
    actions::actions(context, &cluster(), &planned).await
}

#[tokio::test]
async fn pvc_needed_by_the_live_view_is_not_deleted() {
    let (context, mut server) = context();
    let delete = Action::DeletePvc {
        node: "db-2".into(),
        uid: "pvc-2".into(),
        replacement_bytes: None,
    };
    let run = tokio::spawn(async move { execute(&context, &[delete]).await });
    let (method, _) = serve(&mut server, 200, stored(&healthy(), "41")).await;
    assert_eq!(method, Method::GET);
    run.await.expect("task finishes").expect("no error");
    assert!(server.next_request().await.is_none(), "nothing is deleted");
}

#[tokio::test]
async fn pvc_deletion_is_conditional_on_its_uid() {
    let (context, mut server) = context();
    let delete = Action::DeletePvc {
        node: "db-3".into(),
        uid: "pvc-3".into(),
        replacement_bytes: None,
    };
    let run = tokio::spawn(async move { execute(&context, &[delete]).await });
    serve(&mut server, 200, stored(&healthy(), "41")).await;
    let (method, body) = serve(&mut server, 409, failure(409, "Conflict")).await;
    assert_eq!(method, Method::DELETE);
    assert_eq!(body["preconditions"]["uid"], "pvc-3");
    run.await
        .expect("task finishes")
        .expect("a PVC with another UID is left alone");
}

#[tokio::test]
async fn without_a_view_only_a_pvc_that_is_still_unbound_is_deleted() {
    for volume in [None, Some("pv-3")] {
        let (context, mut server) = context();
        let node = "db-3".into();
        let uid = "pvc-3".into();
        let delete = Action::DeletePvc {
            node,
            uid,
            replacement_bytes: None,
        };
        let run = tokio::spawn(async move { execute(&context, &[delete]).await });
        serve(&mut server, 404, failure(404, "NotFound")).await;
        let pvc = json!({"metadata": {"resourceVersion": "7"}, "spec": {"volumeName": volume}});
        serve(&mut server, 200, pvc).await;
        if volume.is_none() {
            let (_, body) = serve(&mut server, 409, failure(409, "Conflict")).await;
            assert_eq!(body["preconditions"]["resourceVersion"], "7");
        }
        run.await.expect("task finishes").expect("no error");
        assert!(server.next_request().await.is_none());
    }
}

#[tokio::test]
async fn cluster_is_not_released_if_retaining_pvcs_failed() {
    let (context, mut server) = context();
    let ensure_all = Action::RetainPvcs {
        nodes: vec!["db-1".into()],
    };
    let run = tokio::spawn(async move { execute(&context, &[ensure_all, Action::Release]).await });
    let (method, body) = serve(&mut server, 500, failure(500, "InternalError")).await;
    assert_eq!(method, Method::PATCH);
    assert_eq!(body["metadata"]["ownerReferences"], Value::Null);
    run.await
        .expect("task finishes")
        .expect_err("retaining failed");
    assert!(server.next_request().await.is_none(), "nothing is released");
}

#[tokio::test]
async fn release_repeats_a_write_that_the_garbage_collector_overtook() {
    let view = |uid: &str, version: &str, finalizers: Value| {
        let mut view = stored(&healthy(), version);
        view["metadata"]["uid"] = uid.into();
        view["metadata"]["finalizers"] = finalizers;
        view
    };
    for uid in ["first", "successor"] {
        let (context, mut server) = context();
        let run = tokio::spawn(async move { finalizers::release_view(&context, &key()).await });
        let before = json!(["standby.dev/view", "foregroundDeletion"]);
        serve(&mut server, 200, view("first", "7", before)).await;
        serve(&mut server, 409, failure(409, "Conflict")).await;
        let after = json!(["standby.dev/view", "example.com/other"]);
        let (method, _) = serve(&mut server, 200, view(uid, "8", after)).await;
        assert_eq!(method, Method::GET);
        if uid == "first" {
            let (_, body) = serve(&mut server, 200, view(uid, "9", json!([]))).await;
            assert_eq!(
                body["metadata"],
                json!({"resourceVersion": "8", "finalizers": ["example.com/other"]})
            );
        }
        run.await.expect("task finishes").expect("no error");
        assert!(server.next_request().await.is_none());
    }
}

/// Answers the reads of a Service and its slice, which the caches lack.
async fn serve_owners_of_slice(server: &mut Server) {
    for _ in 0..2 {
        let (method, _) = serve(server, 200, crate::test_support::labeled("db")).await;
        assert_eq!(method, Method::GET);
    }
}

#[tokio::test]
async fn endpoint_write_is_conditional_on_the_last_written_version() {
    let (context, mut server) = context();
    let endpoint = Endpoint {
        primary: None,
        family: Family::default(),
    };
    let run = tokio::spawn(async move {
        endpoints::read_write(
            &context,
            &cluster(),
            &endpoint,
            Some("7".into()),
            call::FAILOVER,
        )
        .await
    });
    serve_owners_of_slice(&mut server).await;
    let (method, body) = serve(&mut server, 409, failure(409, "Conflict")).await;
    assert_eq!(method, Method::PATCH);
    assert_eq!(body["metadata"]["resourceVersion"], "7");
    let written = run.await.expect("task finishes");
    assert!(matches!(written, Err(StepError::Api(error)) if error.is_conflict()));
}

#[tokio::test]
async fn endpoint_is_published_even_if_its_slice_may_not_be_adopted() {
    let (context, mut server) = context();
    let endpoint = Endpoint {
        primary: None,
        family: Family::default(),
    };
    let run = tokio::spawn(async move {
        endpoints::read_write(&context, &cluster(), &endpoint, None, call::FAILOVER).await
    });
    serve_owners_of_slice(&mut server).await;
    let (_, owned) = serve(&mut server, 403, failure(403, "Forbidden")).await;
    assert_eq!(owned["metadata"]["ownerReferences"][0]["uid"], "c0ffee");
    serve_owners_of_slice(&mut server).await;
    let (_, unowned) = serve_echo(&mut server).await;
    assert_eq!(unowned["metadata"]["ownerReferences"], Value::Null);
    run.await.expect("task finishes").expect("it is published");
}

#[tokio::test]
async fn foreign_pvc_is_neither_modified_nor_mounted() {
    let (context, mut server) = context();
    let node = || "db-1".to_owned();
    let make = [
        Action::CreatePvc {
            node: node(),
            bytes: 1 << 30,
        },
        Action::CreatePod {
            node: node(),
            revision: Revision::Desired,
            may_share_host: false,
        },
    ];
    let run = tokio::spawn(async move { execute(&context, &make).await });
    let (method, _) = serve(&mut server, 409, failure(409, "AlreadyExists")).await;
    assert_eq!(method, Method::POST, "must create, not update");
    let theirs = json!({"metadata": {"name": "db-1", "labels": {"app": "shop"}}});
    serve(&mut server, 200, theirs).await;
    let error = run
        .await
        .expect("task finishes")
        .expect_err("the name is taken");
    assert!(matches!(error, StepError::NameTaken { .. }), "{error}");
    assert!(server.next_request().await.is_none(), "no pod is created");
}

#[tokio::test]
async fn recently_created_pvc_is_not_an_error() {
    let (context, mut server) = context();
    let node = "db-1".to_owned();
    let make = Action::CreatePvc {
        node,
        bytes: 1 << 30,
    };
    let run = tokio::spawn(async move { execute(&context, &[make]).await });
    serve(&mut server, 409, failure(409, "AlreadyExists")).await;
    let ours = json!({"metadata": {"name": "db-1", "labels": {"standby.dev/cluster": "db"}}});
    serve(&mut server, 200, ours).await;
    run.await.expect("task finishes").expect("no error");
}

/// Serves a valid Secret for each certificate that creating `pod` checks.
async fn serve_certificates(server: &mut Server, pod: &str) {
    let now = jiff::Timestamp::now();
    let ca = Authority::new("db", "shop", now).expect("a CA");
    let issue = |subject: &Subject<'_>| ca.issue(subject, now).expect("certificate is issued");
    let node = Subject::Node {
        cluster: "db",
        namespace: "shop",
        pod,
    };
    let node = ca.issue_with(&node, &extra_names(&cluster(), pod), now);
    let mut node = secret::node(&cluster(), pod, &node.expect("certificate is issued"));
    secret::add_site_secrets(&mut node, &ca);
    for stored in [
        secret::authority(&cluster(), &ca),
        secret::leaf(&cluster(), "db-client-tls".into(), &issue(&Subject::Client)),
        node,
        secret::leaf(
            &cluster(),
            "db-operator-tls".into(),
            &issue(&Subject::Operator),
        ),
    ] {
        let stored = serde_json::to_value(&stored).expect("json");
        serve(server, 200, stored).await;
    }
}

/// For example, when migrating from an etcd `StatefulSet` with the same name.
#[tokio::test]
async fn foreign_pod_is_not_adopted() {
    for (label, ours) in [("app", false), ("standby.dev/cluster", true)] {
        let (context, mut server) = context();
        let node = "db-1".to_owned();
        let make = Action::CreatePod {
            node,
            revision: Revision::Desired,
            may_share_host: false,
        };
        let run = tokio::spawn(async move { execute(&context, &[make]).await });
        serve_certificates(&mut server, "db-1").await;
        let (method, _) = serve(&mut server, 409, failure(409, "AlreadyExists")).await;
        assert_eq!(method, Method::POST, "must create, not update");
        let existing = json!({"metadata": {"name": "db-1", "labels": {label: "db"}}});
        serve(&mut server, 200, existing).await;
        match run.await.expect("task finishes") {
            Ok(()) => assert!(ours, "the name is taken"),
            Err(error) => assert!(
                !ours && matches!(error, StepError::NameTaken { .. }),
                "{error}"
            ),
        }
    }
}

#[tokio::test]
async fn pvc_expands_to_the_planned_size() {
    let (context, mut server) = context();
    let grow = Action::ExpandPvc {
        node: "db-1".into(),
        bytes: 3 << 30,
    };
    let run = tokio::spawn(async move { execute(&context, &[grow]).await });
    let (method, body) = serve(&mut server, 200, json!({"metadata": {"name": "db-1"}})).await;
    assert_eq!(method, Method::PATCH);
    assert_eq!(body["spec"]["resources"]["requests"]["storage"], "3Gi");
    run.await.expect("task finishes").expect("no error");
}

#[tokio::test]
async fn budget_is_applied_or_removed() {
    let (context, mut server) = context();
    let run = tokio::spawn(async move {
        actions::budget(&context, &cluster(), Some(3)).await?;
        actions::budget(&context, &cluster(), None).await
    });
    let written = json!({"metadata": {"name": "db"}});
    serve(&mut server, 404, failure(404, "NotFound")).await;
    let (method, body) = serve(&mut server, 200, written).await;
    assert_eq!(method, Method::PATCH);
    assert_eq!(body["spec"]["minAvailable"], 3);
    let (method, _) = serve(&mut server, 200, managed_by(call::MANAGER)).await;
    assert_eq!(method, Method::GET);
    let (method, body) = serve(&mut server, 404, failure(404, "NotFound")).await;
    assert_eq!(method, Method::DELETE);
    assert_eq!(body["preconditions"]["uid"], "b");
    run.await.expect("task finishes").expect("no error");
}

fn managed_by(manager: &str) -> Value {
    json!({"metadata": {"name": "db", "uid": "b", "managedFields": [
        {"manager": manager, "operation": "Apply"}]}})
}

#[tokio::test]
async fn user_created_budget_is_not_removed() {
    let (context, mut server) = context();
    let run = tokio::spawn(async move { actions::budget(&context, &cluster(), None).await });
    let (method, _) = serve(&mut server, 200, managed_by("kubectl-client-side-apply")).await;
    assert_eq!(method, Method::GET);
    run.await
        .expect("task finishes")
        .expect("no further requests");
}

#[tokio::test]
async fn only_a_retaining_class_warns_about_verifications() {
    for (policy, warns) in [("Retain", true), ("Delete", false)] {
        let (context, mut server) = context();
        let run = async move { super::backup::retention_warning(&context, "fast").await };
        let run = tokio::spawn(run);
        let class = json!({"metadata": {}, "provisioner": "p", "reclaimPolicy": policy});
        serve(&mut server, 200, class).await;
        assert_eq!(run.await.expect("task finishes").is_some(), warns);
    }
}

#[tokio::test]
async fn missing_storage_class_is_not_expandable() {
    let (context, mut server) = context();
    let run = tokio::spawn(async move {
        let grows = storage::expandable(&context, "fast").await;
        (grows, storage::expandable(&context, "gone").await)
    });
    let class = json!({"metadata": {"name": "fast"}, "provisioner": "p",
        "allowVolumeExpansion": true});
    serve(&mut server, 200, class).await;
    serve(&mut server, 404, failure(404, "NotFound")).await;
    let (grows, missing) = run.await.expect("task finishes");
    assert_eq!(grows.expect("read succeeds"), Some(true));
    assert_eq!(missing.expect("a missing class is not an error"), None);
}

#[tokio::test]
async fn ca_rotation_step_uses_compare_and_swap() {
    let (context, mut server) = context();
    let now = jiff::Timestamp::now();
    let ca = Authority::new("db", "shop", now).expect("a CA");
    let mut stored = secret::authority(&cluster(), &ca);
    stored.metadata.resource_version = Some("7".into());
    let asked = stored.metadata.annotations.get_or_insert_default();
    asked.insert("standby.dev/rotate-ca".into(), "true".into());
    let issue = |subject: &Subject<'_>| ca.issue(subject, now).expect("certificate is issued");
    let client = secret::leaf(&cluster(), "db-client-tls".into(), &issue(&Subject::Client));
    let operator = secret::leaf(
        &cluster(),
        "db-operator-tls".into(),
        &issue(&Subject::Operator),
    );
    let run = tokio::spawn(async move {
        pki::ensure_all(
            &context,
            &cluster(),
            &[],
            &super::users::UsersWork::default(),
        )
        .await
        .map(|_| ())
    });
    let json = |secret: &Secret| serde_json::to_value(secret).expect("json");
    serve(&mut server, 200, json(&stored)).await;
    serve(&mut server, 200, json(&client)).await;
    serve(&mut server, 200, json(&operator)).await;
    let (method, patch) = serve(&mut server, 200, json(&stored)).await;
    assert_eq!(method, Method::PATCH);
    assert_eq!(patch["metadata"]["resourceVersion"], "7");
    assert!(patch["data"]["next.crt"].is_string(), "{patch}");
    assert!(patch["data"].get("tls.crt").is_none(), "{patch}");
    run.await.expect("task finishes").expect("no error");
}
