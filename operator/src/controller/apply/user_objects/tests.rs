use jiff::Timestamp;
use serde_json::{Value, json};
use standby_operator_core::resources::pki::Authority;
use standby_operator_core::resources::secret;
use standby_operator_core::spec::validate::{Settings, validate};

use super::*;
use crate::test_support::{cluster, context, failure, serve};

async fn checked(code: u16, body: Value) -> Result<(), String> {
    let (context, mut server) = context();
    let mut cluster = cluster();
    cluster.pod.tls.server_secret = Some(standby_api::ServerSecret {
        name: "ours".into(),
    });
    let (result, _) = tokio::join!(check(&context, &cluster), serve(&mut server, code, body));
    result.map_err(|error| error.to_string())
}

#[tokio::test]
async fn missing_secret_or_key_is_named() {
    let secret = |data: Value| json!({"metadata": {"name": "ours"}, "data": data});
    let error = checked(404, failure(404, "NotFound")).await.unwrap_err();
    assert!(
        error.starts_with("spec.tls.serverSecret: Secret ours does not exist"),
        "{error}"
    );
    let error = checked(200, secret(json!({"tls.crt": "eA=="})))
        .await
        .unwrap_err();
    assert!(error.contains("has no tls.key"), "{error}");
    let empty = secret(json!({"tls.crt": "eA==", "tls.key": ""}));
    let error = checked(200, empty).await.unwrap_err();
    assert!(error.contains("has no tls.key"), "{error}");
    let complete = secret(json!({"tls.crt": "eA==", "tls.key": "eA=="}));
    assert_eq!(checked(200, complete).await, Ok(()));
}

#[tokio::test]
async fn a_certificate_beside_another_key_is_named() {
    let [own, other] = [(); 2].map(|()| {
        let authority = Authority::new("db", "shop", Timestamp::now()).unwrap();
        secret::authority(&cluster(), &authority).data.unwrap()
    });
    let with_key_of = |holder: &BTreeMap<String, ByteString>| {
        let data = json!({"tls.crt": own[KEY_CERTIFICATE], "tls.key": holder[KEY_PRIVATE]});
        json!({"metadata": {"name": "ours"}, "data": data})
    };
    assert_eq!(checked(200, with_key_of(&own)).await, Ok(()));
    let error = checked(200, with_key_of(&other)).await.unwrap_err();
    assert!(error.contains("tls.key that does not belong"), "{error}");
}

/// A cluster whose pod template mounts the key `crl` of the object `ours`.
fn mounting(kind: Kind) -> ValidatedCluster {
    let items = json!([{"key": "crl", "path": "crl"}]);
    let volume = match kind {
        Kind::Secret => json!({"name": "own", "secret": {"secretName": "ours", "items": items}}),
        Kind::ConfigMap => json!({"name": "own", "configMap": {"name": "ours", "items": items}}),
    };
    let node = json!({"name": "node", "volumeMounts": [{"name": "own", "mountPath": "/own"}]});
    let template = json!({"spec": {"volumes": [volume], "containers": [node]}});
    let resource = json!({
        "apiVersion": "standby.dev/v1alpha1",
        "kind": "StandbyCluster",
        "metadata": {"name": "db", "namespace": "shop", "uid": "1"},
        "spec": {"storage": {"size": "1Gi"}, "podTemplate": template},
    });
    let resource = serde_json::from_value(resource).unwrap();
    validate(&resource, &Settings::default(), None).unwrap()
}

#[tokio::test]
async fn a_missing_object_or_key_of_the_pod_template_is_named() {
    let with = |field: &str| json!({"metadata": {"name": "ours"}, field: {"crl": ""}});
    let empty = json!({"metadata": {"name": "ours"}});
    for (kind, code, body, problem) in [
        (
            Kind::ConfigMap,
            404,
            failure(404, "NotFound"),
            Some("ConfigMap ours does not exist"),
        ),
        (
            Kind::ConfigMap,
            200,
            empty.clone(),
            Some("ConfigMap ours has no crl"),
        ),
        (Kind::ConfigMap, 200, with("data"), None),
        (Kind::ConfigMap, 200, with("binaryData"), None),
        (Kind::Secret, 200, empty, Some("Secret ours has no crl")),
        (Kind::Secret, 200, with("data"), None),
    ] {
        let (context, mut server) = context();
        let cluster = mounting(kind);
        let checked = check(&context, &cluster);
        let (result, _) = tokio::join!(checked, serve(&mut server, code, body));
        let expected =
            problem.map(|problem| format!("spec.podTemplate: {problem}, so new pods cannot start"));
        assert_eq!(result.err().map(|error| error.to_string()), expected);
    }
}
