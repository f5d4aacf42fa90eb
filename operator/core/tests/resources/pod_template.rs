//! `spec.podTemplate`: what it changes, and what it may not.

use serde_json::{Value, json};
use standby_operator_core::resources::pod::pod;
use standby_operator_core::spec::validate::validate_for_failover;

use super::objects::{assert_refused, pod_with, resource, settings, spec_with, valid_with};

fn template(spec: &Value) -> Value {
    json!({ "podTemplate": { "spec": spec } })
}

/// An overlay for the node's container.
fn node(mut fields: Value) -> Value {
    fields["name"] = json!("node");
    json!({ "containers": [fields] })
}

#[test]
fn the_overlay_adds_to_the_pod_and_keeps_the_rest() {
    let sidecar = json!({ "name": "agent", "image": "agent:1" });
    // The field `defaultUser` is newer than Kubernetes 1.34.
    let volume = json!({ "name": "crl", "configMap": { "name": "crl", "defaultUser": 1_000 } });
    let mount = json!({ "name": "crl", "mountPath": "/etc/crl" });
    let env = json!([
        { "name": "STANDBY_LOG_LEVEL", "value": "debug" },
        { "name": "STANDBY_AUTH_TOKEN", "value": "simple" },
        { "name": "STANDBY_AUTH_TOKEN_TTL", "value": "600" },
        { "name": "STANDBY_BCRYPT_COST", "value": "12" },
        { "name": "STANDBY_ALLOW_NETWORK_FILE_SYSTEM", "value": "true" },
    ]);
    let overlay = template(&json!({
        "serviceAccountName": "db",
        "runtimeClassName": "kata",
        "securityContext": { "runAsUser": 1_000 },
        "volumes": [volume],
        "initContainers": [{ "name": "setup", "image": "setup:1" }],
        "containers": [sidecar, { "name": "node", "env": env, "volumeMounts": [mount] }],
    }));
    let push = |list: &mut Value, item| list.as_array_mut().unwrap().push(item);
    let mut expected = pod_with(&json!({}), "db-1")["spec"].clone();
    expected["serviceAccountName"] = json!("db");
    expected["runtimeClassName"] = json!("kata");
    expected["securityContext"]["runAsUser"] = json!(1_000);
    expected["initContainers"] = json!([{ "name": "setup", "image": "setup:1" }]);
    expected["containers"][0]["env"] = env;
    push(&mut expected["containers"][0]["volumeMounts"], mount);
    push(&mut expected["containers"], sidecar);
    push(&mut expected["volumes"], volume);
    assert_eq!(pod_with(&overlay, "db-1")["spec"], expected);
}

#[test]
fn a_group_inherits_the_overlay_or_replaces_it() {
    let mut spec = template(&json!({ "serviceAccountName": "db" }));
    spec["replicaGroups"] = json!([
        { "name": "eu" },
        { "name": "us", "podTemplate": { "spec": { "runtimeClassName": "kata" } } },
    ]);
    assert_eq!(
        pod_with(&spec, "db-eu-1")["spec"]["serviceAccountName"],
        "db"
    );
    let own = &pod_with(&spec, "db-us-1")["spec"];
    assert_eq!(own["runtimeClassName"], "kata");
    assert_eq!(own.get("serviceAccountName"), None);

    spec["replicaGroups"][1]["podTemplate"]["spec"]["hostNetwork"] = json!(true);
    assert_refused(
        &spec,
        "spec.replicaGroups[us]: podTemplate.spec.hostNetwork is set by",
    );
}

#[test]
fn the_operators_fields_are_refused_by_name() {
    for (spec, expected) in [
        (
            json!({ "restartPolicy": "Never" }),
            "spec.podTemplate.spec.restartPolicy is set by the operator",
        ),
        (
            json!({ "tolerations": [] }),
            "use spec.placement.tolerations",
        ),
        (
            node(json!({ "image": "other:1" })),
            "containers[node].image is set by the operator; use spec.image",
        ),
        (
            node(json!({ "args": ["--standalone"] })),
            "containers[node].args is set",
        ),
        (
            node(json!({ "livenessProbe": {} })),
            "containers[node].livenessProbe is set",
        ),
        (
            node(json!({ "env": [{ "name": "STANDBY_NEVER_PROMOTE" }] })),
            "env[STANDBY_NEVER_PROMOTE] is set",
        ),
        (
            node(json!({ "volumeMounts": [{ "name": "x", "mountPath": "/var/lib/" }] })),
            "volumeMounts[/var/lib/] overlaps /var/lib/standby",
        ),
        (
            json!({ "initContainers": [{ "name": "node", "image": "x" }] }),
            "the name of another container",
        ),
    ] {
        assert_refused(&template(&spec), expected);
    }
    assert_refused(
        &json!({ "podTemplate": { "metadata": {} } }),
        "use spec.podMetadata",
    );
}

#[test]
fn no_volume_or_mount_of_the_operator_can_be_replaced() {
    let everything = json!({
        "tls": { "serverSecret": { "name": "a" }, "clientCASecret": { "name": "b" } },
        "replicaOf": { "site": "east", "clusterId": "c0ffee", "endpoints": ["a:1"], "secretName": "c" },
    });
    let spec = &pod_with(&everything, "db-1")["spec"];
    let mounts = spec["containers"][0]["volumeMounts"].as_array().unwrap();
    assert_eq!(mounts.len(), 5);
    for mount in mounts {
        let volumes = json!({ "volumes": [{ "name": mount["name"], "emptyDir": {} }] });
        assert_refused(&template(&volumes), "is set by the operator");
        assert_refused(
            &template(&node(json!({ "volumeMounts": [mount] }))),
            "overlaps",
        );
    }
}

#[test]
fn mistakes_are_refused_with_their_path() {
    for (spec, expected) in [
        (
            json!({ "runtimeClass": "kata" }),
            "spec.podTemplate.spec.runtimeClass is not a known field",
        ),
        (
            node(json!({ "env": [{ "name": "A", "val": "b" }] })),
            "containers[0].env[0].val is not a known",
        ),
        (
            node(json!({ "env": [{ "name": "A", "value": 1 }] })),
            "spec.containers is malformed",
        ),
        (
            json!({ "containers": [{ "name": "etcd" }] }),
            "containers[etcd] needs a name and an image",
        ),
        (json!("text"), "spec.podTemplate.spec is malformed"),
    ] {
        assert_refused(&template(&spec), expected);
    }
    let without_spec = json!({ "podTemplate": { "containers": [] } });
    assert_refused(
        &without_spec,
        "spec.podTemplate.containers is not a known field",
    );
}

#[test]
fn an_invalid_overlay_never_reaches_a_recreated_pod() {
    let invalid = spec_with(&template(&node(json!({ "args": ["--standalone"] }))));
    let salvaged = validate_for_failover(&resource("db", &invalid), &settings(), None, 3).unwrap();
    assert_eq!(json!(pod(&salvaged, "db-1")), pod_with(&json!({}), "db-1"));
}

#[test]
fn a_template_needs_the_objects_that_the_kubelet_waits_for() {
    let items = json!([{"key": "crl", "path": "crl"}]);
    let mounts = ["a", "b", "c", "d"].map(|name| json!({"name": name, "mountPath": name}));
    let spec = json!({
        "volumes": [
            {"name": "a", "configMap": {"name": "mounted", "items": items}},
            {"name": "b", "configMap": {"name": "optional", "optional": true}},
            {"name": "c", "secret": {"secretName": "secret"}},
            {"name": "d", "projected": {"sources": [
                {"secret": {"name": "projected", "items": items}},
                {"configMap": {"name": "projected"}},
            ]}},
            {"name": "e", "configMap": {"name": "unmounted"}},
        ],
        "initContainers": [{"name": "init", "image": "init", "envFrom": [
            {"configMapRef": {"name": "variables"}},
            {"secretRef": {"name": "synced"}},
        ]}],
        "containers": [{"name": "node", "volumeMounts": mounts, "env": [
            {"name": "TZ", "valueFrom": {"configMapKeyRef": {"name": "variable", "key": "zone"}}},
        ]}],
    });
    let cluster = valid_with(&template(&spec));
    let references = cluster.pod.template.references().into_iter();
    let references = references.map(|to| format!("{:?} {} {:?}", to.kind, to.name, to.keys));
    assert_eq!(
        references.collect::<Vec<_>>(),
        [
            r#"ConfigMap mounted ["crl"]"#,
            "Secret secret []",
            r#"Secret projected ["crl"]"#,
            "ConfigMap projected []",
            "ConfigMap variables []",
            r#"ConfigMap variable ["zone"]"#,
        ]
    );
}
