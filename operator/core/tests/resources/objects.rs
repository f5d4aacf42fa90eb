//! Snapshots and properties of the generated objects, and spec validation.

use std::collections::BTreeSet;
use std::net::IpAddr;

use serde::Serialize;
use serde_json::{Value, json};
use sha2::Digest as _;
use standby_api::{NodeRole, Reads, StandbyCluster};
use standby_core::{ClusterId, NodeId, View};
use standby_operator_core::resources::endpoint_slice::{self, Family, Target};
use standby_operator_core::resources::service::{self, Access};
use standby_operator_core::resources::{meta, network_policy, pdb, pki, pod, pvc, secret, view};
use standby_operator_core::spec::validate::{
    Settings, ValidatedCluster, validate, validate_for_failover,
};

use crate::support::assert_snapshot;

pub(super) fn settings() -> Settings {
    Settings {
        node_image: "standby-node:0.1.0".into(),
        operator_namespace: "standby-system".into(),
        version: "0.1.0".into(),
        ..Settings::default()
    }
}

pub(super) fn resource(name: &str, spec: &Value) -> StandbyCluster {
    serde_json::from_value(json!({
        "apiVersion": "standby.dev/v1alpha1",
        "kind": "StandbyCluster",
        "metadata": {
            "name": name,
            "namespace": "shop",
            "uid": "0c9d7a52-6b6e-4d65-a7c5-0f1f4d5f5a11",
            "generation": 3,
        },
        "spec": spec,
    }))
    .expect("the resource deserializes")
}

pub(super) fn valid(spec: &Value) -> ValidatedCluster {
    validate(&resource("db", spec), &settings(), None).expect("the resource is valid")
}

/// A minimal spec with the fields of `more`.
pub(super) fn spec_with(more: &Value) -> Value {
    let mut spec = more.clone();
    spec["storage"]["size"] = json!("10Gi");
    spec
}

pub(super) fn valid_with(more: &Value) -> ValidatedCluster {
    valid(&spec_with(more))
}

/// The pod `name` of a cluster with the fields of `more`.
pub(super) fn pod_with(more: &Value, name: &str) -> Value {
    json!(pod::pod(&valid_with(more), name))
}

#[track_caller]
pub(super) fn assert_refused(more: &Value, expected: &str) {
    let result = validate(&resource("db", &spec_with(more)), &settings(), None);
    let error = result.expect_err(expected).to_string();
    assert!(error.contains(expected), "{error:?} lacks {expected:?}");
}

/// Clusters from before the default resources have stored empty ones, and must keep their pods.
fn minimal() -> ValidatedCluster {
    valid(&json!({ "storage": { "size": "1Gi" }, "resources": {} }))
}

fn full() -> ValidatedCluster {
    valid(&json!({
        "instances": 5,
        "durability": "Available",
        "storage": { "size": "10Gi", "storageClassName": "fast", "deletionPolicy": "Retain" },
        "resources": {
            "requests": { "cpu": "100m", "memory": "64Mi" },
            "limits": { "memory": "1Gi" },
        },
        "tls": { "client": "ServerOnly" },
        "placement": {
            "nodeSelector": { "disk": "nvme" },
            "tolerations": [{ "key": "storage", "operator": "Exists", "effect": "NoSchedule" }],
            "spread": { "hosts": "Preferred", "zones": "Required" },
            "priorityClassName": "important",
        },
        "services": { "readOnlyFromSynchronous": true },
        "networkPolicy": {
            "clientsFrom": [
                { "namespaceLabels": { "team": "web" } },
                { "podLabels": { "app": "cart" } },
            ],
        },
        // Not the current version: the snapshot pins the hash of this spec across releases.
        "image": "registry.example.org/standby-node:0.2.0",
        "imagePullPolicy": "Always",
        "imagePullSecrets": ["registry"],
        "podMetadata": { "labels": { "team": "web" }, "annotations": { "note": "ours" } },
        "etcd": { "quotaBackendBytes": 4_294_967_296_i64, "autoCompactionRetentionMs": 3_600_000 },
    }))
}

pub(super) fn assert_yaml(name: &str, object: &impl Serialize) {
    // Convert to JSON first, so that keys are sorted and absent fields stay absent.
    let value = serde_json::to_value(object).expect("serialize to JSON");
    let yaml = serde_yaml::to_string(&value).expect("serialize to YAML");
    assert_snapshot("resources", name, &yaml);
}

fn target(pod: &str, last: u8, role: NodeRole) -> Target {
    Target {
        pod: pod.into(),
        address: IpAddr::from([10, 1, 2, last]),
        host: Some(format!("host-{last}")),
        zone: Some("a".into()),
        role,
        readable: true,
    }
}

pub(super) fn targets() -> [Target; 3] {
    [
        target("db-3", 3, NodeRole::Replica),
        target("db-1", 1, NodeRole::Primary),
        target("db-2", 2, NodeRole::Synchronous),
    ]
}

fn addresses(slice: &k8s_openapi::api::discovery::v1::EndpointSlice) -> Vec<&str> {
    endpoint_slice::listed(slice)
        .iter()
        .map(|endpoint| endpoint.addresses[0].as_str())
        .collect()
}

#[test]
fn objects_of_a_minimal_cluster() {
    let cluster = minimal();
    assert_yaml("pod", &pod::pod(&cluster, "db-1"));
    assert_yaml("pvc", &pvc::volume_claim(&cluster, "db-1", 0));
    assert_yaml("service_rw", &service::service(&cluster, Access::ReadWrite));
    assert_yaml("pdb", &pdb::pod_disruption_budget(&cluster, 2));
    assert_yaml("network_policy", &network_policy::network_policy(&cluster));
    let first = View::first(cluster.id.clone(), NodeId::new("db-1", "00000000000000a1"))
        .led_by("b0f5a7d1c2e34f60");
    assert_yaml("view", &view::view(&cluster, &first, None));
    let [_, primary, _] = targets();
    assert_yaml(
        "endpoint_slice_rw",
        &endpoint_slice::read_write(&cluster, Family::V4, Some(&primary)),
    );
    assert_yaml(
        "endpoint_slice_ro",
        &endpoint_slice::read(&cluster, Access::ReadOnly, Family::V4, &targets()),
    );
}

#[test]
fn objects_of_a_cluster_with_every_field_set() {
    let cluster = full();
    assert_yaml("full_pod", &pod::pod(&cluster, "db-2"));
    assert_yaml("full_pvc", &pvc::volume_claim(&cluster, "db-2", 0));
    assert_yaml(
        "full_network_policy",
        &network_policy::network_policy(&cluster),
    );
}

#[test]
fn read_write_slice_holds_the_primary_or_nothing() {
    let [_, primary, _] = targets();
    let slice = endpoint_slice::read_write(&minimal(), Family::V4, Some(&primary));
    assert_eq!(addresses(&slice), ["10.1.2.1"]);
    let empty = endpoint_slice::read_write(&minimal(), Family::V4, None);
    assert_eq!(empty.endpoints, Some(Vec::new()));
    let other = endpoint_slice::read_write(&minimal(), Family::V6, Some(&primary));
    assert!(
        addresses(&other).is_empty(),
        "an IPv6 slice takes no IPv4 address"
    );
}

#[test]
#[should_panic(expected = "only the primary may be published for writes")]
fn read_write_slice_rejects_a_replica() {
    let [replica, _, _] = targets();
    let _ = endpoint_slice::read_write(&minimal(), Family::V4, Some(&replica));
}

#[test]
fn read_only_slice_includes_the_standby_only_on_opt_in() {
    let read = |cluster: &ValidatedCluster, access, targets: &[Target]| {
        let slice = endpoint_slice::read(cluster, access, Family::V4, targets);
        addresses(&slice)
            .into_iter()
            .map(str::to_owned)
            .collect::<Vec<_>>()
    };
    assert_eq!(read(&minimal(), Access::ReadOnly, &targets()), ["10.1.2.3"]);
    assert_eq!(
        read(&full(), Access::ReadOnly, &targets()),
        ["10.1.2.2", "10.1.2.3"]
    );
    assert_eq!(
        read(&minimal(), Access::Read, &targets()),
        ["10.1.2.1", "10.1.2.2", "10.1.2.3"]
    );
}

#[test]
fn read_only_slice_falls_back_to_the_primary() {
    let mut all = targets();
    all[0].readable = false;
    let slice = endpoint_slice::read(&minimal(), Access::ReadOnly, Family::V4, &all);
    assert_eq!(addresses(&slice), ["10.1.2.1"]);
    let slice = endpoint_slice::read(&full(), Access::ReadOnly, Family::V4, &all);
    assert_eq!(addresses(&slice), ["10.1.2.2"]);
    all[1].readable = false;
    let slice = endpoint_slice::read(&minimal(), Access::ReadOnly, Family::V4, &all);
    assert!(addresses(&slice).is_empty());
}

#[test]
fn slice_does_not_depend_on_target_order() {
    let mut all = targets();
    let one = endpoint_slice::read(&minimal(), Access::Read, Family::V4, &all);
    all.reverse();
    assert_eq!(
        one,
        endpoint_slice::read(&minimal(), Access::Read, Family::V4, &all)
    );
}

/// The spec hash in the pod's annotation.
pub(super) fn built_from(cluster: &ValidatedCluster) -> String {
    let annotations = pod::pod(cluster, "db-1").metadata.annotations;
    annotations.expect("annotations")["standby.dev/built-from"].clone()
}

#[test]
fn operator_version_does_not_change_the_pod_hash() {
    let old = minimal();
    let new = ValidatedCluster {
        version: "0.2.0".into(),
        ..minimal()
    };
    assert_eq!(built_from(&old), built_from(&new));
    let mut image = minimal();
    image.pod.image = "standby-node:0.2.0".into();
    assert_ne!(built_from(&old), built_from(&image));
}

#[test]
fn pod_hash_covers_exactly_the_fields_that_affect_pods() {
    let spec = |more: Value| {
        let mut spec = json!({ "storage": { "size": "1Gi" } });
        let object = spec.as_object_mut().expect("an object");
        object.extend(more.as_object().expect("an object").clone());
        built_from(&valid(&spec))
    };
    let plain = spec(json!({}));
    let mut seen = BTreeSet::from([plain.clone()]);
    for more in [
        json!({ "image": "another:1" }),
        json!({ "reads": "Leased" }),
        json!({ "imagePullPolicy": "Always" }),
        json!({ "imagePullSecrets": ["registry"] }),
        json!({ "resources": { "requests": { "cpu": "1" } } }),
        json!({ "resources": { "limits": { "cpu": "1" } } }),
        json!({ "tls": { "client": "Disabled" } }),
        json!({ "placement": { "nodeSelector": { "disk": "fast" } } }),
        json!({ "placement": { "tolerations": [{ "operator": "Exists" }] } }),
        json!({ "placement": { "priorityClassName": "high" } }),
        json!({ "placement": { "spread": { "hosts": "Preferred" } } }),
        json!({ "placement": { "spread": { "zones": "Required" } } }),
        json!({ "podMetadata": { "labels": { "team": "shop" } } }),
        json!({ "podMetadata": { "annotations": { "shop/restarted-at": "now" } } }),
        json!({ "etcd": { "quotaBackendBytes": 67_108_864 } }),
        json!({ "etcd": { "autoCompactionRetention": "1h" } }),
        json!({ "etcd": { "autoCompactionRevisions": 1_024 } }),
        json!({ "etcd": { "maxRequestSize": "1Ki" } }),
        json!({ "etcd": { "maxTxnOps": 1_024 } }),
        json!({ "placement": { "spread": { "hosts": "Exclusive" } } }),
        json!({ "placement": { "affinity": { "podAffinity": {} } } }),
        json!({ "placement": { "topologySpreadConstraints": [
            { "topologyKey": "rack", "maxSkew": 1, "whenUnsatisfiable": "DoNotSchedule" },
        ] } }),
        json!({ "podTemplate": { "spec": { "runtimeClassName": "kata" } } }),
        json!({ "tls": { "serverSecret": { "name": "ours" } } }),
        json!({ "tls": { "clientCASecret": { "name": "ours" } } }),
    ] {
        assert!(
            seen.insert(spec(more.clone())),
            "{more} does not change the hash"
        );
    }
    for more in [
        json!({ "instances": 5 }),
        json!({ "durability": "Available" }),
        json!({ "hibernated": true }),
        json!({ "failover": { "mode": "Manual" } }),
        json!({ "services": { "readOnlyFromSynchronous": true } }),
        json!({ "networkPolicy": { "enabled": false } }),
        json!({ "networkPolicy": { "egress": true } }),
        json!({ "services": { "readWrite": { "type": "LoadBalancer" } } }),
        json!({ "tls": { "extraNames": ["db.example.org"] } }),
        json!({ "podTemplate": { "spec": {} }, "placement": { "affinity": {} } }),
        json!({ "placement": { "spread": { "hosts": "Required" } } }),
    ] {
        assert_eq!(spec(more.clone()), plain, "{more} restarts pods");
    }
}

/// Running pods have this hash, so another one would replace them.
#[test]
fn a_stored_leased_keeps_its_pod_hash_and_both_settings_get_a_flag() {
    let with = |reads| {
        let mut cluster = minimal();
        cluster.pod.reads = reads;
        cluster
    };
    assert_eq!(built_from(&with(Reads::Leased)), "1-5a4e126d0ce40edd");
    for (reads, flag) in [
        (Reads::Leased, "--reads=leased"),
        (Reads::Confirmed, "--reads=confirmed"),
    ] {
        let pod = json!(pod::pod(&with(reads), "db-1"));
        let arguments = pod["spec"]["containers"][0]["args"].as_array();
        assert!(arguments.expect("arguments").contains(&json!(flag)));
    }
}

#[test]
fn equivalent_quantities_give_the_same_pod_hash() {
    let limit = |memory: &str| {
        built_from(&valid(&json!({
            "storage": { "size": "1Gi" }, "resources": { "limits": { "memory": memory } },
        })))
    };
    assert_eq!(limit("1Gi"), limit("1024Mi"));
    assert_ne!(limit("1Gi"), limit("1025Mi"));
}

/// If this fails, the generated pod has changed. Raise `pod::LAYOUT_VERSION` if running pods should
/// be replaced, and update the hash here in either case.
#[test]
fn pod_spec_is_pinned_to_the_layout_version() {
    let spec = pod::pod(&minimal(), "db-1").spec;
    let text = serde_json::to_vec(&spec).expect("json");
    let hash = sha2::Sha256::digest(text);
    let start = [0xf9, 0xa2, 0x39, 0xd3, 0x40, 0x88, 0x37, 0x87];
    assert_eq!((pod::LAYOUT_VERSION, &hash[..8]), (1, start.as_slice()));
    assert!(built_from(&minimal()).starts_with("1-"));
}

#[test]
fn network_policy_can_be_disabled() {
    let open = valid(&json!({
        "storage": { "size": "1Gi" }, "networkPolicy": { "enabled": false },
    }));
    assert_eq!(network_policy::network_policy(&open), None);
}

#[test]
fn default_policy_and_protection_take_the_owner_from_pvcs_and_cas_and_restart_no_pod() {
    let delete = json!({"size": "1Gi", "deletionPolicy": "Delete"});
    let ca = pki::Authority::new("db", "shop", jiff::Timestamp::now()).expect("a CA");
    for (mut spec, is_owned) in [
        (json!({"storage": {"size": "1Gi"}}), false),
        (
            json!({"storage": delete, "deletionProtection": true}),
            false,
        ),
        (json!({"storage": delete}), true),
    ] {
        spec["replicaGroups"] = json!([{"name": "eu"}]);
        let cluster = validate(&resource("db", &spec), &settings(), None).expect("a valid spec");
        for metadata in [
            pvc::volume_claim(&cluster, "db-1", 0).metadata,
            pvc::volume_claim(&cluster, "db-eu-1", 0).metadata,
            secret::authority(&cluster, &ca).metadata,
        ] {
            assert_eq!(metadata.owner_references.is_some(), is_owned, "{spec}");
            let labels = metadata.labels.unwrap();
            assert!(is_owned || !labels.contains_key(meta::LABEL_RELEASE));
            // The advice for removing what stays selects by this label.
            assert_eq!(labels["standby.dev/cluster"], "db");
        }
    }
    let protected = pod_with(&json!({"deletionProtection": true}), "db-1");
    assert_eq!(protected, pod_with(&json!({}), "db-1"));
}

#[test]
fn retained_pvc_has_no_owner_and_keeps_its_cluster_id() {
    let adopted = validate(
        &resource(
            "db",
            &json!({ "storage": { "size": "1Gi", "deletionPolicy": "Retain" } }),
        ),
        &settings(),
        Some(ClusterId("an-earlier-one".into())),
    )
    .expect("the resource is valid");
    let pvc = pvc::volume_claim(&adopted, "db-1", 0);
    assert_eq!(pvc.metadata.owner_references, None);
    assert_eq!(
        pvc.metadata.annotations.unwrap()["standby.dev/cluster-id"],
        "an-earlier-one"
    );
    assert_eq!(
        adopted.uid,
        meta::owner(&adopted).uid,
        "objects are owned by the new resource"
    );
}

#[test]
fn storage_size_does_not_change_the_pod_hash() {
    let larger = valid(&json!({ "storage": { "size": "2Gi" }, "resources": {} }));
    assert_eq!(built_from(&minimal()), built_from(&larger));
}

#[test]
fn invalid_spec_is_salvaged_for_failover() {
    let mut invalid = resource(
        "db",
        &json!({
            "instances": 99,
            "failover": { "mode": "Manual", "detection": { "silenceMinMs": 1 } },
            "storage": { "size": "ten" },
            "resources": {
                "requests": { "cpu": "2", "memory": "1Gi" },
                "limits": { "cpu": "1", "memory": "2Gi" },
            },
        }),
    );
    let salvaged = validate_for_failover(&invalid, &settings(), None, 3)
        .expect("name, namespace and UID are present");
    assert_eq!(salvaged.failover_mode, standby_api::FailoverMode::Manual);
    assert!(salvaged.instances >= 3, "the cluster does not scale down");
    assert_eq!(salvaged.detection, minimal().detection);
    let limits = salvaged.pod.resources.limits;
    let names: Vec<&String> = limits.keys().collect();
    assert_eq!(names, ["memory"], "the API server would accept the pod");
    invalid.metadata.uid = None;
    assert_eq!(validate_for_failover(&invalid, &settings(), None, 3), None);
}

#[test]
fn validation_reports_all_errors_at_once() {
    let cluster = resource(
        "1.db",
        &json!({
            "instances": 1,
            "storage": { "size": "ten" },
            "podMetadata": { "labels": { "standby.dev/role": "primary" } },
            "resources": {
                "requests": { "cpu": "1600m" }, "limits": { "cpu": "1.5" },
            },
        }),
    );
    let invalid = validate(&cluster, &settings(), None).expect_err("the spec is invalid");
    for start in [
        "metadata.name must start with a letter",
        "spec.instances: 1 needs spec.durability: Available",
        "spec.storage.size must be a quantity",
        "spec.podMetadata.labels: \"standby.dev/role\" is set by the operator",
        "spec.resources: requests.cpu (1600m) must be at most limits.cpu (1.5)",
    ] {
        let mut messages = invalid.0.iter().map(ToString::to_string);
        let is_reported = messages.any(|message| message.starts_with(start));
        assert!(is_reported, "{start} is missing from: {invalid}");
    }
    let mut fields: Vec<&str> = invalid.0.iter().map(|error| &*error.field).collect();
    fields.sort_unstable();
    let expected = [
        "metadata.name",
        "spec.instances",
        "spec.podMetadata.labels",
        "spec.resources",
        "spec.storage.size",
    ];
    assert_eq!(fields, expected, "{invalid}");
}

#[test]
fn an_error_in_a_window_names_the_windows_field() {
    let window = |schedule: &str, zone: &str, minutes: u32| json!({ "schedule": schedule, "timeZone": zone, "durationMinutes": minutes });
    let windows = [
        window("daily", "UTC", 60),
        window("0 3 * * *", "Mars", 60),
        window("0 3 * * *", "UTC", 0),
    ];
    let spec = json!({ "storage": { "size": "10Gi" }, "maintenance": { "windows": windows } });
    let cluster = resource("db", &spec);
    let invalid = validate(&cluster, &settings(), None).expect_err("the spec is invalid");
    let fields = ["[0].schedule", "[1].timeZone", "[2].durationMinutes"];
    assert_eq!(invalid.0.len(), fields.len(), "{invalid}");
    for (error, field) in invalid.0.iter().zip(fields) {
        assert_eq!(error.field, format!("spec.maintenance.windows{field}"));
        let start = format!("{} must be ", error.field);
        assert!(error.to_string().starts_with(&start), "{error}");
    }
}
