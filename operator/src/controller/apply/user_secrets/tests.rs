use std::collections::BTreeMap;

use jiff::Timestamp;
use k8s_openapi::ByteString;
use serde_json::{Value, json};
use standby_operator_core::resources::pki::Authority;
use standby_operator_core::resources::secret;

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

#[tokio::test]
async fn a_missing_object_or_key_of_the_pod_template_is_named() {
    let (name, key) = ("ours".to_owned(), "crl".to_owned());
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
        let reference = Reference {
            kind,
            name: &name,
            keys: vec![&key],
        };
        let checked = check_reference(&context, "shop", reference);
        let (result, _) = tokio::join!(checked, serve(&mut server, code, body));
        let expected =
            problem.map(|it| format!("spec.podTemplate: {it}, so new pods cannot start"));
        assert_eq!(result.err().map(|error| error.to_string()), expected);
    }
}
