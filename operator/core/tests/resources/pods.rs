//! Default requests, mesh opt-outs, scheduling constraints and eviction.

use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use serde_json::{Value, json};
use standby_operator_core::resources::pod::eviction::{self, ANNOTATION_SAFE_TO_EVICT, Update};
use standby_operator_core::resources::pod::{built_from, pin_to_volume, pod};
use standby_operator_core::resources::relay;
use standby_operator_core::spec::validate::{Settings, validate, validate_for_failover};

use super::objects::{assert_refused, pod_with, resource, settings, spec_with, valid_with};

const REQUIRED: &str = "requiredDuringSchedulingIgnoredDuringExecution";

#[test]
fn default_requests_apply_to_empty_resources_and_restart_no_pod() {
    let settings = Settings {
        default_requests: [("cpu".to_owned(), Quantity("100m".into()))].into(),
        ..settings()
    };
    let resources = |more: Value, name: &str| {
        let cluster = validate(&resource("db", &spec_with(&more)), &settings, None).unwrap();
        assert_eq!(built_from(&cluster), built_from(&valid_with(&more)));
        json!(pod(&cluster, name))["spec"]["containers"][0]["resources"].clone()
    };
    let default = json!({ "requests": { "cpu": "100m" } });
    assert_eq!(resources(json!({ "resources": {} }), "db-1"), default);
    let group = json!({ "resources": {}, "replicaGroups": [{ "name": "eu" }] });
    assert_eq!(resources(group, "db-eu-1"), default);
    let own = json!({ "limits": { "cpu": "50m", "memory": "2Gi" } });
    assert_eq!(resources(json!({ "resources": own }), "db-1"), own);
}

#[test]
fn the_default_image_selects_its_architecture_and_restarts_no_pod() {
    let settings = Settings {
        node_architecture: Some("arm64".into()),
        ..settings()
    };
    let selected = |mut more: Value| {
        more["relay"] = json!({});
        let cluster = validate(&resource("db", &spec_with(&more)), &settings, None).unwrap();
        assert_eq!(built_from(&cluster), built_from(&valid_with(&more)));
        let relay = json!(relay::daemon_set(&cluster))["spec"]["template"].clone();
        let pods = [json!(pod(&cluster, "db-1")), relay];
        json!(pods.map(|pod| pod["spec"]["nodeSelector"]["kubernetes.io/arch"].clone()))
    };
    assert_eq!(selected(json!({})), json!(["arm64", "arm64"]));
    let placed = json!({ "placement": { "nodeSelector": { "disk": "fast" } } });
    assert_eq!(selected(placed), json!(["arm64", "arm64"]));
    assert_eq!(selected(json!({ "image": "own:1" })), json!([null, null]));
}

#[test]
fn pods_opt_out_of_meshes_unless_the_user_opts_in() {
    let default = &pod_with(&json!({}), "db-1")["metadata"];
    assert_eq!(default["labels"]["istio.io/dataplane-mode"], "none");
    assert_eq!(default["labels"]["sidecar.istio.io/inject"], "false");
    assert_eq!(default["annotations"]["linkerd.io/inject"], "disabled");

    let annotations = json!({ "sidecar.istio.io/inject": "true", "linkerd.io/inject": "enabled" });
    let meshed = pod_with(
        &json!({ "podMetadata": { "annotations": annotations } }),
        "db-1",
    );
    assert_eq!(
        meshed["metadata"]["labels"].get("sidecar.istio.io/inject"),
        None
    );
    assert_eq!(
        meshed["metadata"]["annotations"]["linkerd.io/inject"],
        "enabled"
    );
}

#[test]
fn exclusive_spread_adds_to_the_users_anti_affinity() {
    let own =
        json!({ "topologyKey": "rack", "labelSelector": { "matchLabels": { "app": "noisy" } } });
    let placement = json!({
        "spread": { "hosts": "Exclusive" },
        "affinity": { "podAntiAffinity": { REQUIRED: [own] } },
    });
    let spec = &pod_with(&json!({ "placement": placement }), "db-1")["spec"];
    let peers = &spec["topologySpreadConstraints"][0]["labelSelector"];
    let apart = json!({ "topologyKey": "kubernetes.io/hostname", "labelSelector": peers });
    assert_eq!(
        spec["affinity"]["podAntiAffinity"][REQUIRED],
        json!([own, apart])
    );
}

#[test]
fn a_spread_constraint_replaces_the_operators_for_the_same_label() {
    let zone = "topology.kubernetes.io/zone";
    let own = json!({ "topologyKey": zone, "maxSkew": 2, "whenUnsatisfiable": "DoNotSchedule" });
    let pod = pod_with(
        &json!({ "placement": { "topologySpreadConstraints": [own] } }),
        "db-1",
    );
    let all = pod["spec"]["topologySpreadConstraints"].as_array().unwrap();
    assert_eq!(all.len(), 2);
    assert_eq!(
        (&all[1]["topologyKey"], &all[1]["maxSkew"]),
        (&json!(zone), &json!(2))
    );
    assert_eq!(all[1]["labelSelector"], all[0]["labelSelector"]);
    assert_eq!(all[1]["nodeTaintsPolicy"], "Honor");
}

#[test]
fn a_pinned_pod_must_satisfy_both_the_user_and_its_volume() {
    let has = |key: &str| json!({ "key": key, "operator": "Exists" });
    let terms = |all: Vec<Vec<Value>>| {
        let all = all
            .into_iter()
            .map(|expressions| json!({ "matchExpressions": expressions }));
        json!({ "nodeSelectorTerms": all.collect::<Vec<_>>() })
    };
    let own = terms(vec![vec![has("ssd")], vec![has("nvme")]]);
    let cluster = valid_with(&json!({ "placement": {
        "spread": { "hosts": "Exclusive" },
        "affinity": { "nodeAffinity": { REQUIRED: own } },
    } }));
    let mut pinned = pod(&cluster, "db-1");
    let volume = serde_json::from_value(terms(vec![vec![has("zone")]])).unwrap();
    pin_to_volume(&mut pinned, "pv-1", Some(volume));
    let affinity = &json!(pinned)["spec"]["affinity"];
    let both = terms(vec![
        vec![has("ssd"), has("zone")],
        vec![has("nvme"), has("zone")],
    ]);
    assert_eq!(affinity["nodeAffinity"][REQUIRED], both);
    assert!(affinity["podAntiAffinity"].is_object());
    // The volume of a removed group's node is not where the cluster's own pods run.
    assert_eq!(
        json!(pod(&cluster, "db-gone-1"))["spec"].get("affinity"),
        None
    );
}

#[test]
fn bad_scheduling_constraints_are_refused_by_name() {
    for (placement, expected) in [
        (
            json!({ "affinity": { "nodeAffinity": { "required": {} } } }),
            "spec.placement.affinity.nodeAffinity.required is not a known field",
        ),
        (
            json!({ "affinity": { "podAffinity": 3 } }),
            "spec.placement.affinity is malformed",
        ),
        (
            json!({ "topologySpreadConstraints": [{ "topologyKey": "rack" }] }),
            "spec.placement.topologySpreadConstraints[0] needs a topologyKey, a maxSkew",
        ),
    ] {
        assert_refused(&json!({ "placement": placement }), expected);
    }
}

#[test]
fn autoscalers_may_evict_only_a_node_that_the_others_can_do_without() {
    let update = |more: Value, name, current| eviction::update(&valid_with(&more), name, current);
    assert_eq!(update(json!({}), "db-1", None), Some(Update::FromVolume));
    assert_eq!(update(json!({}), "db-1", Some("false")), None);
    assert_eq!(update(json!({ "instances": 2 }), "db-1", None), None);
    assert_eq!(
        update(json!({ "instances": 2 }), "db-1", Some("true")),
        Some(Update::Remove)
    );
    let archiver = update(json!({ "instances": 2 }), "db-backup", Some("true"));
    assert_eq!(archiver, None);
    let available = json!({ "instances": 2, "durability": "Available" });
    assert_eq!(update(available, "db-1", None), Some(Update::FromVolume));
    let lone = json!({ "replicaGroups": [{ "name": "eu" }] });
    assert_eq!(update(lone, "db-eu-1", None), None);
    let annotations = json!({ ANNOTATION_SAFE_TO_EVICT: "true" });
    let own = json!({ "instances": 2, "podMetadata": { "annotations": annotations } });
    assert_eq!(update(own, "db-1", Some("true")), None);
}

#[test]
fn a_memory_limit_in_thousandths_of_a_byte_is_refused_by_name() {
    let resources = json!({ "limits": { "memory": "512m" } });
    let store = json!({ "url": "s3://backups", "credentialsSecret": { "name": "s3" } });
    let relay = json!({ "spec": { "containers": [{ "name": "relay", "resources": resources }] } });
    for (more, field) in [
        (json!({ "resources": resources }), "spec.resources"),
        (
            json!({ "replicaGroups": [{ "name": "eu", "resources": resources }] }),
            "resources",
        ),
        (
            json!({ "backup": { "store": store, "resources": resources } }),
            "spec.backup.resources",
        ),
        (
            json!({ "relay": { "podTemplate": relay } }),
            "containers[relay].resources",
        ),
    ] {
        assert_refused(
            &more,
            &format!("{field}.limits.memory is too small for any process, was \"512m\""),
        );
    }
    // The API server writes 0.1Gi like this.
    valid_with(&json!({ "resources": { "limits": { "memory": "107374182400m" } } }));

    let invalid = resource("db", &spec_with(&json!({ "resources": resources })));
    let salvaged = validate_for_failover(&invalid, &settings(), None, 3).unwrap();
    let recreated = json!(pod(&salvaged, "db-1"));
    assert!(recreated["spec"]["containers"][0]["resources"]["limits"]["memory"].is_null());
}
