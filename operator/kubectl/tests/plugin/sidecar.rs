//! The patch of `sidecar` suits the namespace and the platform.

use serde_json::{Value, json};

use crate::fixtures::healthy;
use crate::server::Server;
use crate::verbs::run;

/// The pod spec of the patch, if the API server has `object` at `path`.
async fn patch_with(path: &str, object: Value, flags: &str) -> Value {
    let server = Server::with(&[healthy()]);
    let spec = json!({"containers": [{"name": "node", "image": "node"}], "imagePullSecrets": [{"name": "registry"}]});
    server.with_state(|state| {
        state.objects.insert(
            "/api/v1/namespaces/shop/pods/db-1".into(),
            json!({"metadata": {"name": "db-1"}, "spec": spec}),
        );
        state.objects.insert(path.into(), object);
    });
    let (printed, _) = run(&server, format!("sidecar -o json {flags}").trim())
        .await
        .expect("a patch");
    serde_json::from_str::<Value>(&printed).expect("a patch")["spec"]["template"]["spec"].take()
}

#[tokio::test]
async fn pull_secrets_are_added_unless_they_could_displace_inherited_ones() {
    let path = "/api/v1/namespaces/shop/serviceaccounts/app";
    let own = json!([{"name": "own"}]);
    let of_nodes = json!([{"name": "registry"}]);
    // The first is what users of 0.5.0 rely on, and the others what those of 0.6.0 do.
    for (inherited, flags, expected) in [
        (&Value::Null, "", &of_nodes),
        (&own, "", &Value::Null),
        (&own, "--pull-secrets", &of_nodes),
    ] {
        let account = json!({"metadata": {"name": "app"}, "imagePullSecrets": inherited});
        assert_eq!(
            patch_with(path, account, flags).await["imagePullSecrets"],
            *expected
        );
    }
}

#[tokio::test]
async fn the_user_and_the_probes_follow_the_platform() {
    for (group, user, delay) in [
        ("apps", Some(65_532), 5),
        ("security.openshift.io", None, 5),
        ("networking.istio.io", Some(65_532), 600),
    ] {
        let relay =
            &patch_with(&format!("/apis/{group}"), json!({}), "").await["initContainers"][0];
        assert_eq!(relay["securityContext"]["runAsUser"].as_u64(), user);
        assert_eq!(relay["livenessProbe"]["initialDelaySeconds"], delay);
        assert!(relay["startupProbe"].is_null());
    }
}

#[tokio::test]
async fn a_minimum_leaves_the_request_to_the_namespace_and_a_flag_sets_it() {
    let range = json!({"spec": {"limits": [{"type": "Container", "min": {"memory": "64Mi"}}]}});
    let pod = patch_with(
        "/api/v1/namespaces/shop/limitranges/range",
        range,
        "--cpu 1",
    )
    .await;
    assert_eq!(
        pod["initContainers"][0]["resources"],
        json!({"requests": {"cpu": "1"}, "limits": {"cpu": "1"}})
    );
}
