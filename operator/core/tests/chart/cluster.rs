//! The chart `standby-cluster`.

use serde::Deserialize as _;
use serde_json::{Value, json};
use standby_operator_core::spec::validate::{Settings, validate};

use super::{helm, printed};
use crate::support::assert_snapshot;

const CHART: &str = "../standby-cluster";

fn template(chart: &str, values: &str) -> std::process::Output {
    let values = format!("--set={values}");
    helm(&[
        "template",
        "db",
        chart,
        "--namespace=shop",
        "--kube-version=1.30.0",
        &values,
    ])
}

fn objects(chart: &str, values: &str) -> Vec<Value> {
    let output = template(chart, values);
    assert!(output.status.success(), "{}", printed(&output));
    let documents = serde_yaml::Deserializer::from_slice(&output.stdout);
    documents
        .map(|document| Value::deserialize(document).expect("YAML"))
        .collect()
}

fn of_kind(objects: &[Value], kind: &str) -> Vec<Value> {
    objects
        .iter()
        .filter(|object| object["kind"] == kind)
        .cloned()
        .collect()
}

/// The rendered spec, which the operator must accept.
fn spec(values: &str) -> Value {
    let mut cluster = of_kind(&objects(CHART, values), "StandbyCluster").remove(0);
    cluster["metadata"]["uid"] = json!("c0ffee");
    let resource = serde_json::from_value(cluster.clone()).expect("a StandbyCluster");
    validate(&resource, &Settings::default(), None).expect("a valid spec");
    cluster["spec"].take()
}

#[test]
#[ignore = "needs Helm"]
fn values_override_the_production_defaults() {
    let default = spec("name=");
    assert_eq!(default["relay"], json!({"fallback": "Direct"}));
    for (field, value) in [("fallback", "Disabled"), ("mode", "Sidecar")] {
        let relay = spec(&format!("spec.relay.{field}={value}"))["relay"].clone();
        assert_eq!(relay, json!({field: value}));
    }
    assert_eq!(
        default["etcd"],
        json!({"quota": "8192Mi", "autoCompactionRetention": "1h"})
    );
    let own = spec("spec.relay=null,spec.storage.size=2Gi,spec.etcd.autoCompactionRevisions=1000");
    assert!(own["relay"].is_null());
    assert_eq!(
        own["storage"],
        json!({"size": "2Gi", "maxSize": "10Gi", "deletionPolicy": "Retain"})
    );
    assert_eq!(own["etcd"], json!({"autoCompactionRevisions": 1000}));
    assert_eq!(spec("spec.storage.size=7.5Gi")["etcd"]["quota"], "3072Mi");
    assert_eq!(spec("spec.etcd.quota=1Gi")["etcd"]["quota"], "1Gi");
    assert!(spec("spec.interface=Zeo")["etcd"].is_null());
    assert_eq!(
        spec("preset=plaintext")["tls"],
        json!({"client": "Disabled"})
    );
}

#[test]
#[ignore = "needs Helm"]
fn false_turns_a_default_off_and_a_null_without_a_default_is_dropped() {
    let own = spec("spec.relay=false,spec.placement=false,spec.resources.limits=false");
    assert!(own["relay"].is_null() && own["placement"].is_null());
    assert_eq!(
        own["resources"],
        json!({"requests": {"cpu": "500m", "memory": "1Gi"}})
    );
    assert_eq!(
        spec("spec.backup=null,spec.resources.limits.cpu=null"),
        spec("name=")
    );
}

#[test]
#[ignore = "needs Helm"]
fn only_the_cluster_gets_the_users_labels_and_annotations() {
    let text = "a: {{ .Release.Name }} #b\n- 'c'";
    let values = format!("preset=kamaji,labels.team=yes,labels.gone=null,annotations.note={text}");
    let rendered = objects(CHART, &values);
    let metadata = &of_kind(&rendered, "StandbyCluster")[0]["metadata"];
    let annotations = json!({"helm.sh/resource-policy": "keep", "note": text});
    assert_eq!(metadata["annotations"], annotations);
    assert_eq!(metadata["labels"]["app.kubernetes.io/instance"], "db");
    assert_eq!(metadata["labels"].get("gone"), None);
    let is_labeled = |object: &&Value| object["metadata"]["labels"]["team"] == "yes";
    assert_eq!(rendered.iter().filter(is_labeled).count(), 1);

    let unprotected = objects(
        CHART,
        "spec.deletionProtection=false,annotations.a=b,labels=null",
    );
    let metadata = &of_kind(&unprotected, "StandbyCluster")[0]["metadata"];
    assert_eq!(metadata["annotations"], json!({"a": "b"}));
}

#[test]
#[ignore = "needs Helm"]
fn the_data_store_can_be_left_for_a_second_run() {
    let rendered = objects(CHART, "preset=kamaji,kamaji.createDataStore=false");
    let counts = ["DataStore", "Certificate"].map(|kind| of_kind(&rendered, kind).len());
    assert_eq!(counts, [0, 3]);
}

#[test]
#[ignore = "needs Helm"]
fn the_data_store_has_the_member_ports_whenever_the_relay_has_them() {
    for (values, ports) in [
        ("name=", &[2385, 2386, 2387][..]),
        ("spec.relay.memberPorts=false", &[2379]),
        ("spec.instances=2", &[2379]),
    ] {
        let rendered = objects(CHART, &format!("preset=kamaji,{values}"));
        let expected: Vec<_> = (ports.iter())
            .map(|port| format!("db-relay.shop.svc:{port}"))
            .collect();
        let store = of_kind(&rendered, "DataStore").remove(0);
        assert_eq!(store["spec"]["endpoints"], json!(expected), "{values}");
    }
}

#[test]
#[ignore = "needs Helm"]
fn the_preset_kamaji_replaces_only_the_default_memory() {
    for (values, request, limit) in [
        ("name=", "2Gi", "2Gi"),
        ("kamaji.memory=1Gi", "1Gi", "1Gi"),
        ("spec.resources.limits.memory=4Gi", "1Gi", "4Gi"),
    ] {
        let resources = &spec(&format!("preset=kamaji,{values}"))["resources"];
        let memory = ["requests", "limits"].map(|bound| &resources[bound]["memory"]);
        assert_eq!(memory, [request, limit], "{values}");
    }
}

#[test]
#[ignore = "needs Helm"]
fn the_preset_kamaji_matches_its_snapshot() {
    let values = "preset=kamaji,spec.etcd.auth.rootPasswordSecret.name=root,spec.tls.extraNames={db.example.org,192.0.2.1}";
    spec(values);
    let rendered = printed(&template(CHART, values));
    // Helm versions differ in the blank lines between documents.
    let lines: Vec<&str> = rendered.lines().filter(|line| !line.is_empty()).collect();
    assert_snapshot("chart", "cluster_kamaji", &lines.join("\n"));
}

#[test]
#[ignore = "needs Helm"]
fn an_existing_ca_replaces_the_generated_one() {
    let values = "preset=kamaji,kamaji.caSecret=shared";
    let rendered = objects(CHART, values);
    let counts = ["Issuer", "Certificate", "Secret"].map(|kind| of_kind(&rendered, kind).len());
    assert_eq!(counts, [1, 2, 1]);
    assert_eq!(spec(values)["tls"]["clientCASecret"]["name"], "shared");
}

#[test]
#[ignore = "needs Helm"]
fn as_a_dependency_it_takes_another_name_and_the_parents_values() {
    let parent = tempfile::tempdir().unwrap();
    let metadata = "{apiVersion: v2, name: shop, version: 1.0.0,
        dependencies: [{name: standby-cluster, version: '*', alias: etcd, condition: etcd.enabled}]}";
    std::fs::write(parent.path().join("Chart.yaml"), metadata).unwrap();
    let values = "etcd: {spec: {relay: false}}";
    std::fs::write(parent.path().join("values.yaml"), values).unwrap();
    let destination = format!("--destination={}/charts", parent.path().display());
    assert!(helm(&["package", CHART, &destination]).status.success());
    let rendered = objects(
        parent.path().to_str().unwrap(),
        "etcd.enabled=true,global.any=1",
    );
    let cluster = &of_kind(&rendered, "StandbyCluster")[0];
    assert_eq!(cluster["metadata"]["name"], "db-db");
    assert!(cluster["spec"]["relay"].is_null());
}

#[test]
#[ignore = "needs Helm"]
fn wrong_values_are_refused_by_name() {
    for (values, name) in [
        ("preset=kamagi", "/preset"),
        ("presets=kamaji", "presets"),
        ("name=My_DB", "name must start with a letter"),
        ("labels.tier=1", "/labels/tier"),
        (
            r"annotations.helm\.sh/resource-policy=delete",
            "must not change helm.sh/resource-policy",
        ),
        ("spec.instances=0", "/spec/instances"),
        ("spec.storage.sise=1Gi", "sise"),
        ("spec.storage=null", "storage"),
        ("spec.relay=true", "/spec/relay"),
        ("spec.interface=Redis", "/spec/interface"),
        (
            "spec.resources.limits.memory=512m",
            "spec.resources.limits.memory",
        ),
        (
            "spec.relay.resources.limits.memory=128m",
            "spec.relay.resources.limits.memory",
        ),
        ("preset=kamaji,spec.interface=Zeo", "spec.interface"),
        (
            "preset=kamaji,spec.tls.client=ServerOnly",
            "spec.tls.client",
        ),
        (
            "preset=kamaji,spec.tls.serverSecret.name=own",
            "spec.tls.serverSecret",
        ),
        ("preset=kamaji,kamaji.caSecret=db-ca", "kamaji.caSecret"),
        (
            "preset=plaintext,spec.networkPolicy.enabled=false",
            "spec.networkPolicy.enabled",
        ),
        (
            "spec.resources.requests.memory=4Gi,spec.resources.limits.memory=2Gi",
            "spec.resources.requests.memory (4Gi)",
        ),
        ("preset=plaintext,spec.tls.client=Mutual", "spec.tls.client"),
    ] {
        let output = template(CHART, values);
        let text = printed(&output);
        assert!(
            !output.status.success() && text.contains(name),
            "{values}: {text}"
        );
    }
}

#[test]
#[ignore = "needs Helm"]
fn the_relays_take_their_own_resources() {
    assert_eq!(
        spec("spec.relay.resources.requests.cpu=250m")["relay"],
        json!({ "fallback": "Direct", "resources": { "requests": { "cpu": "250m" } } })
    );
}

#[test]
#[ignore = "needs Helm"]
fn one_changed_amount_takes_the_other_along() {
    for (value, name, request, limit) in [
        ("limits.memory=512Mi", "memory", "512Mi", "512Mi"),
        ("limits.memory=1G", "memory", "1G", "1G"),
        ("requests.memory=2Gi", "memory", "2Gi", "2Gi"),
        ("requests.memory=512Mi", "memory", "512Mi", "1Gi"),
        ("limits.memory=4Gi", "memory", "1Gi", "4Gi"),
        ("limits.cpu=200m", "cpu", "200m", "200m"),
    ] {
        let resources = &spec(&format!("spec.resources.{value}"))["resources"];
        let amounts = ["requests", "limits"].map(|bound| &resources[bound][name]);
        assert_eq!(amounts, [request, limit], "{value}");
    }
    assert_eq!(spec("spec.resources=false")["resources"], json!({}));
}

#[test]
#[ignore = "needs Helm"]
fn volumes_grow_unless_the_values_bound_them() {
    for (values, max_size) in [
        ("name=", "100Gi"),
        ("spec.storage.size=1500M", "7Gi"),
        ("spec.storage.size=1Ti", "5120Gi"),
        ("spec.storage.maxSize=20Gi", "20Gi"),
    ] {
        assert_eq!(spec(values)["storage"]["maxSize"], max_size, "{values}");
    }
}

#[test]
#[ignore = "needs Helm"]
fn zeo_is_packed_but_loses_no_object_unasked() {
    let weekly = "0 3 * * 6";
    for (value, pack) in [
        (
            "name=",
            json!({"schedule": weekly, "garbageCollection": false}),
        ),
        (
            "spec.zeo.pack.garbageCollection=true",
            json!({"schedule": weekly, "garbageCollection": true}),
        ),
        (
            "spec.zeo.pack.schedule=@daily",
            json!({"schedule": "@daily"}),
        ),
        ("packSchedule=", Value::Null),
    ] {
        let zeo = &spec(&format!("spec.interface=Zeo,{value}"))["zeo"];
        assert_eq!(zeo["pack"], pack, "{value}");
    }
    assert!(spec("name=")["zeo"].is_null());
}
