use std::sync::Arc;

use http::Method;
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use parking_lot::Mutex;
use serde_json::Value;
use standby_operator_core::model::{Action, PlannedAction, Replacement};
use tokio_util::sync::CancellationToken;

use super::*;
use crate::controller::apply::actions::actions;
use crate::http::Readiness;
use crate::k8s::cache::Caches;
use crate::k8s::cache::view_watermark::ViewWatermarks;
use crate::test_support::{cluster, context, context_of, failure, mock_client};

const ZONE: &str = "topology.gke.io/zone";
const HOSTNAME: &str = "kubernetes.io/hostname";

type Writes = Arc<Mutex<Vec<Value>>>;

/// An API server with the pod `db-1`, whose volume is bound to the value that the only host has for
/// `label`. `admit` returns the status code of each write.
async fn api(label: &'static str, admit: fn(&Value) -> u16) -> (Context, Writes) {
    let writes = Writes::default();
    let log = writes.clone();
    let client = mock_client(move |method, uri, sent| {
        if *method != Method::GET {
            let code = admit(&sent);
            log.lock().push(sent.clone());
            let message = format!("refusal {}", log.lock().len());
            return Some((
                code,
                if code == 200 {
                    sent
                } else {
                    failure(code, &message)
                },
            ));
        }
        let own = json!({"name": "db-1", "namespace": "shop", "uid": "u1",
            "labels": {"standby.dev/cluster": "db"}});
        let items = match uri.split('?').next()?.rsplit('/').next()? {
            _ if uri.contains("watch=") => return None,
            "pv-1" => {
                let value = if label == ZONE { "a" } else { "host-1" };
                let term = json!({"matchExpressions": [{"key": label, "operator": "In", "values": [value]}]});
                let spec = json!({"nodeAffinity": {"required": {"nodeSelectorTerms": [term]}}});
                return Some((200, json!({"metadata": {"name": "pv-1"}, "spec": spec})));
            }
            "pods" => json!([{"metadata": own}]),
            "persistentvolumeclaims" => json!([{"metadata": own, "spec": {"volumeName": "pv-1"}}]),
            "nodes" => {
                json!([{"metadata": {"name": "host-1", "labels": {ZONE: "a", HOSTNAME: "host-1"}}}])
            }
            _ => json!([]),
        };
        Some((
            200,
            json!({"metadata": {"resourceVersion": "1"}, "items": items}),
        ))
    });
    let stop = CancellationToken::new();
    let caches = Caches::start(&client, &[], ViewWatermarks::default(), &stop);
    caches.ready(&Readiness::default()).await;
    (context_of(client, caches), writes)
}

fn has_affinity(pod: &Value) -> bool {
    !pod["spec"]["affinity"].is_null()
}

fn has_requests(pod: &Value) -> bool {
    !pod["spec"]["containers"][0]["resources"]["requests"].is_null()
}

/// The result, and whether each attempt had the affinity and the requests.
async fn attempts(admit: fn(&Value) -> u16) -> (Result<(), String>, Vec<(bool, bool)>) {
    let (context, writes) = api(ZONE, admit).await;
    let mut cluster = cluster();
    cluster.default_requests = [("cpu".to_owned(), Quantity("100m".into()))].into();
    let result = create(&context, &cluster, "db-1", Revision::Desired, false).await;
    let writes = writes.lock();
    for pod in writes.iter() {
        // Without this annotation, the planner would replace a pending pod again and again.
        assert_eq!(pod["metadata"]["annotations"]["standby.dev/volume"], "pv-1");
    }
    let shapes = writes
        .iter()
        .map(|pod| (has_affinity(pod), has_requests(pod)));
    (result.map_err(|error| error.to_string()), shapes.collect())
}

#[tokio::test]
async fn refused_volume_affinity_is_left_out() {
    assert_eq!(attempts(|_| 200).await, (Ok(()), vec![(true, true)]));
    let refused = attempts(|pod| if has_affinity(pod) { 422 } else { 200 }).await;
    assert_eq!(refused, (Ok(()), vec![(true, true), (false, true)]));
}

#[tokio::test]
async fn refused_default_requests_are_left_out() {
    let (result, shapes) = attempts(|pod| if has_requests(pod) { 403 } else { 200 }).await;
    assert_eq!((result, shapes.last()), (Ok(()), Some(&(true, false))));
}

#[tokio::test]
async fn if_every_variant_is_refused_the_error_is_about_the_pod_with_requests() {
    let (result, shapes) = attempts(|_| 403).await;
    assert_eq!((shapes.len(), shapes[1]), (4, (false, true)));
    assert!(result.unwrap_err().contains("refusal 2"));
}

#[tokio::test]
async fn a_server_error_leaves_nothing_out() {
    let (result, shapes) = attempts(|_| 500).await;
    assert!(result.is_err());
    assert_eq!(shapes, [(true, true)]);
}

#[tokio::test]
async fn a_pod_for_a_local_volume_is_protected_from_its_creation_unless_that_is_refused() {
    fn is_protected(pod: &Value) -> bool {
        pod["metadata"]["annotations"][ANNOTATION_DO_NOT_DISRUPT] == "true"
    }
    let created = async |label, admit: fn(&Value) -> u16| {
        let (context, writes) = api(label, admit).await;
        create(&context, &cluster(), "db-1", Revision::Desired, false)
            .await
            .unwrap();
        writes.lock().pop().unwrap()
    };
    assert!(is_protected(&created(HOSTNAME, |_| 200).await));
    assert!(!is_protected(&created(ZONE, |_| 200).await));
    let plain = created(HOSTNAME, |pod| if is_protected(pod) { 403 } else { 200 }).await;
    assert!(has_affinity(&plain) && !is_protected(&plain));
}

#[tokio::test]
async fn only_a_pod_with_a_movable_volume_is_safe_to_evict() {
    for (label, expected) in [(ZONE, "true"), (HOSTNAME, "false")] {
        let (context, writes) = api(label, |_| 200).await;
        mark_evictable(&context, &cluster()).await;
        let patch =
            |key: &str, value| json!({"metadata": {"uid": "u1", "annotations": {key: value}}});
        let mut patches =
            Vec::from_iter((label == HOSTNAME).then(|| patch(ANNOTATION_DO_NOT_DISRUPT, "true")));
        patches.push(patch(ANNOTATION_SAFE_TO_EVICT, expected));
        assert_eq!(*writes.lock(), patches);
    }
}

#[tokio::test]
async fn a_working_pod_is_deleted_only_if_its_replacement_passes_a_dry_run() {
    for (code, message, expected) in [
        (409, "AlreadyExists", ""),
        (
            403,
            "pods is forbidden: exceeded quota: all, requested: pods=1, used: pods=3, limited: pods=3",
            "",
        ),
        (
            403,
            "pods is forbidden: exceeded quota: all, requested: pods=1, used: pods=3, limited: pods=2",
            "exceeded quota: all",
        ),
        (403, "serviceaccount not found", "pod db-1 is kept, because"),
        (500, "failed calling webhook", "as a dry run"),
    ] {
        let calls = Arc::new(Mutex::new(Vec::new()));
        let log = calls.clone();
        let client = mock_client(move |method, uri, _| {
            log.lock().push(method.clone());
            if *method == Method::GET {
                return Some((200, json!({"metadata": {}, "spec": {"containers": []}})));
            }
            if *method != Method::POST {
                return Some((404, failure(404, "NotFound")));
            }
            assert!(uri.contains("dryRun=All"), "{uri}");
            Some((code, failure(code, message)))
        });
        let action = Action::DeletePod {
            node: "db-1".into(),
            uid: "u1".into(),
            force: false,
            replacement: Some(Replacement {
                revision: Revision::Desired,
                dry_run: true,
            }),
        };
        let context = context_of(client, context().0.caches);
        let why = String::new();
        let result = actions(&context, &cluster(), &[PlannedAction { action, why }]).await;
        let error = result.err().map_or_default(|error| error.to_string());
        assert!(error.contains(expected), "{error}");
        let is_deleted = calls.lock().contains(&Method::DELETE);
        assert_eq!(is_deleted, expected.is_empty(), "{message}");
    }
}

#[tokio::test]
async fn a_replacement_passes_if_any_of_its_variants_fits_the_quota() {
    // Without the default requests, the pod gets those of a LimitRange.
    for (own, of_limit_range, error) in [
        ("100m", "500m", None),
        ("500m", "100m", None),
        ("200m", "500m", Some("requested: requests.cpu=200m")),
    ] {
        let client = mock_client(move |method, _, sent| {
            if *method == Method::GET {
                let node = json!({"name": "node", "resources": {"requests": {"cpu": "100m"}}});
                return Some((200, json!({"metadata": {}, "spec": {"containers": [node]}})));
            }
            let cpu = if has_requests(&sent) {
                own
            } else {
                of_limit_range
            };
            let message = format!(
                "exceeded quota: all, requested: requests.cpu={cpu}, used: requests.cpu=300m, \
                 limited: requests.cpu=350m"
            );
            Some((403, failure(403, &message)))
        });
        let context = context_of(client, context().0.caches);
        let mut cluster = cluster();
        cluster.default_requests = [("cpu".to_owned(), Quantity(own.into()))].into();
        let result = check_replacement(&context, &cluster, "db-1", Revision::Desired).await;
        match (result, error) {
            (Ok(()), None) => {}
            (Err(found), Some(part)) if found.to_string().contains(part) => {}
            (result, _) => panic!("{own}, {of_limit_range}: {result:?}"),
        }
    }
}

#[tokio::test]
async fn a_working_pod_is_kept_while_its_replacement_lacks_a_secret() {
    let client = mock_client(|method, uri, _| {
        assert!(*method == Method::GET && uri.contains("/secrets/later"));
        Some((404, failure(404, "NotFound")))
    });
    let context = context_of(client, context().0.caches);
    let mut cluster = cluster();
    cluster.pod.tls.server_secret = Some(standby_api::ServerSecret {
        name: "later".into(),
    });
    let result = check_replacement(&context, &cluster, "db-1", Revision::Desired).await;
    assert_eq!(
        result.unwrap_err().to_string(),
        "pod db-1 is kept: spec.tls.serverSecret: Secret later does not exist, so new pods cannot start"
    );
}

#[tokio::test]
async fn a_refused_pod_is_created_from_the_other_spec() {
    let image = |pod: &Value| pod["spec"]["containers"][0]["image"].clone();
    for (revision, desired, healthy) in [
        (Revision::Desired, "refused", "good"),
        (Revision::LastHealthy, "good", "refused"),
    ] {
        let admit = |pod: &Value| {
            if pod.to_string().contains("refused") {
                403
            } else {
                200
            }
        };
        let (context, writes) = api(ZONE, admit).await;
        let mut current = cluster();
        let mut old = cluster();
        (current.pod.image, old.pod.image) = (desired.into(), healthy.into());
        current.history.last_healthy = Some(Box::new(old));
        create(&context, &current, "db-1", revision, false)
            .await
            .unwrap();
        let mut images: Vec<Value> = writes.lock().iter().map(image).collect();
        images.dedup();
        // The first good one is a dry run.
        assert_eq!(images, ["refused", "good", "refused", "good"]);
    }
}

#[tokio::test]
async fn a_pod_records_its_eligible_hosts_and_shares_one_only_under_required() {
    use standby_api::SpreadPolicy::{Exclusive, Required};
    for (policy, may_share_host, eligible, unsatisfiable) in [
        (Required, false, Some("1"), "DoNotSchedule"),
        (Required, true, Some("1"), "ScheduleAnyway"),
        (Exclusive, true, None, "DoNotSchedule"),
    ] {
        let (context, writes) = api(ZONE, |_| 200).await;
        let mut cluster = cluster();
        cluster.pod.placement.spread.hosts = policy;
        let created = create(
            &context,
            &cluster,
            "db-1",
            Revision::Desired,
            may_share_host,
        );
        created.await.unwrap();
        let pod = &writes.lock()[0];
        let recorded = &pod["metadata"]["annotations"]["standby.dev/eligible-hosts"];
        assert_eq!(recorded.as_str(), eligible);
        let constraint = &pod["spec"]["topologySpreadConstraints"][0];
        assert_eq!(constraint["whenUnsatisfiable"], unsatisfiable);
    }
}
