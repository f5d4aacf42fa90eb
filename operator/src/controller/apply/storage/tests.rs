use http::Method;
use serde_json::{Value, json};
use standby_operator_core::model::{Action, PlannedAction};

use crate::controller::apply::actions::actions;
use crate::test_support::{cluster, context, context_of, failure, mock_client};

fn class(provisioner: &str) -> Value {
    let default = json!({"storageclass.kubernetes.io/is-default-class": "true"});
    json!({"metadata": {"name": "disk", "annotations": default}, "provisioner": provisioner})
}

fn volume(phase: &str, size: &str) -> Value {
    let spec = json!({"storageClassName": "disk", "capacity": {"storage": size}});
    json!({"metadata": {}, "spec": spec, "status": {"phase": phase}})
}

/// Replaces a working volume by one of 2Gi. A deletion that passes the check stops at the next read.
/// `refusal` is a kind whose dry run is refused, and the message.
async fn rebuild(
    named: bool,
    class: Option<Value>,
    volumes: Value,
    refusal: Option<(&'static str, &'static str)>,
) -> String {
    let client = mock_client(move |method, uri, sent| {
        if *method != Method::GET {
            assert!(uri.contains("dryRun=All"), "{method} {uri}");
            return Some(match refusal {
                Some((kind, message)) if sent["kind"] == kind => (403, failure(403, message)),
                _ => (409, failure(409, "AlreadyExists")),
            });
        }
        let list = |items| (200, json!({"metadata": {}, "items": items}));
        Some(match (uri.split('?').next()?.rsplit('/').next()?, &class) {
            ("disk", Some(class)) => (200, class.clone()),
            ("disk", None) => (404, failure(404, "NotFound")),
            ("storageclasses", _) => list(json!(class.as_slice())),
            ("persistentvolumes", _) => list(volumes.clone()),
            _ => (400, failure(400, "passed")),
        })
    });
    let mut cluster = cluster();
    cluster.storage.storage_class_name = named.then(|| "disk".to_owned());
    let action = Action::DeletePvc {
        node: "db-3".into(),
        uid: "pvc-3".into(),
        replacement_bytes: Some(2 << 30),
    };
    let context = context_of(client, context().0.caches);
    let why = String::new();
    let result = actions(&context, &cluster, &[PlannedAction { action, why }]).await;
    result.unwrap_err().to_string()
}

#[tokio::test]
async fn a_working_volume_stays_unless_another_can_be_had() {
    let by_hand = || Some(class("kubernetes.io/no-provisioner"));
    let useless = || json!([volume("Released", "2Gi"), volume("Available", "1Gi")]);
    for (named, class, volumes, expected) in [
        (true, Some(class("csi")), json!([]), "passed"),
        (false, Some(class("csi")), json!([]), "passed"),
        (
            true,
            by_hand(),
            json!([volume("Available", "2Gi")]),
            "passed",
        ),
        (true, None, json!([volume("Available", "2Gi")]), "passed"),
        (true, by_hand(), useless(), "disk has no provisioner"),
        (false, by_hand(), useless(), "disk has no provisioner"),
        (true, None, useless(), "StorageClass disk does not exist"),
        (false, None, useless(), "no default StorageClass"),
    ] {
        let outcome = Box::pin(rebuild(named, class, volumes, None)).await;
        assert!(outcome.contains(expected), "{expected}: {outcome}");
    }
}

#[tokio::test]
async fn a_working_volume_stays_if_its_next_pvc_or_pod_would_be_refused() {
    let full = "exceeded quota: q, requested: requests.storage=2Gi, used: requests.storage=6Gi, \
                limited: requests.storage=6Gi";
    let lowered = "exceeded quota: q, requested: requests.storage=2Gi, used: requests.storage=6Gi, \
                   limited: requests.storage=5Gi";
    for (refusal, expected) in [
        (("PersistentVolumeClaim", full), "passed"),
        (("PersistentVolumeClaim", lowered), lowered),
        (("PersistentVolumeClaim", "a policy"), "a policy"),
        (("Pod", "a policy"), "a policy"),
    ] {
        let outcome = Box::pin(rebuild(true, Some(class("csi")), json!([]), Some(refusal))).await;
        assert!(outcome.contains(expected), "{expected}: {outcome}");
    }
}
