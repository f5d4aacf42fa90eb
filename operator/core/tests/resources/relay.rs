//! The objects of the per-host relay, and the validation of `spec.relay`.

use serde_json::{Value, json};
use standby_operator_core::resources::endpoint_slice::{Family, relay_followers, relay_primary};
use standby_operator_core::resources::network_policy::network_policy;
use standby_operator_core::resources::pod::{built_from, pod};
use standby_operator_core::resources::relay::{
    daemon_set, policy, service, with_named_tolerations,
};
use standby_operator_core::spec::validate::ValidatedCluster;

use super::objects::{assert_refused, assert_yaml, pod_with, valid_with};

fn template(cluster: &ValidatedCluster) -> Value {
    json!(daemon_set(cluster))["spec"]["template"].clone()
}

#[test]
fn objects_match_their_snapshot() {
    let cluster = valid_with(&json!({
        "relay": {},
        "networkPolicy": { "clientsFrom": [{ "podLabels": { "app": "cart" } }], "egress": true },
    }));
    let objects = json!([service(&cluster), policy(&cluster), daemon_set(&cluster)]);
    assert_yaml("relay", &objects);
}

#[test]
fn a_zeo_relay_also_has_the_read_only_port() {
    let cluster = valid_with(&json!({
        "interface": "Zeo",
        "relay": { "podTemplate": { "spec": { "containers": [
            { "name": "relay", "env": [{ "name": "STANDBY_LOG_LEVEL", "value": "debug" }] },
        ] } } },
        "networkPolicy": { "egress": true },
    }));
    assert_eq!(json!(service(&cluster))["spec"]["ports"][1]["port"], 8101);
    let variable = json!({ "name": "STANDBY_RELAY_READ_LISTEN", "value": "0.0.0.0:8101" });
    assert_eq!(
        template(&cluster)["spec"]["containers"][0]["env"][0],
        variable
    );
    let rules = json!(policy(&cluster))["spec"].clone();
    assert_eq!(rules["ingress"][0]["ports"][1]["port"], 8101);
    assert_eq!(rules["egress"][0]["ports"][1]["port"], 8101);
}

#[test]
fn only_a_request_changes_how_the_service_routes() {
    for (relay, expected) in [
        (json!({}), json!(["Local", null])),
        (json!({ "fallback": "Direct" }), json!(["Local", null])),
        (
            json!({ "fallback": "PreferSameNode" }),
            json!(["Cluster", "PreferSameNode"]),
        ),
        (json!({ "mode": "Sidecar" }), json!(["Cluster", null])),
    ] {
        let spec = json!(service(&valid_with(&json!({ "relay": relay }))))["spec"].clone();
        assert_eq!(
            json!([spec["internalTrafficPolicy"], spec["trafficDistribution"]]),
            expected
        );
    }
}

#[test]
fn sidecar_mode_runs_no_pods_and_needs_tls() {
    let mut spec = json!({ "relay": { "mode": "Sidecar" } });
    let cluster = valid_with(&spec);
    assert_eq!((daemon_set(&cluster), policy(&cluster)), (None, None));
    spec["tls"] = json!({ "client": "Disabled" });
    assert_refused(&spec, "spec.relay.mode cannot be Sidecar");
}

#[test]
fn the_connection_limit_follows_the_memory_limit_unless_the_user_sets_it() {
    const NAME: &str = "STANDBY_RELAY_MAX_CONNECTIONS";
    let memory = |limit| json!({ "name": "relay", "resources": { "limits": { "memory": limit } } });
    let own = json!({ "name": "relay", "env": [{ "name": NAME, "value": "7" }] });
    for (container, expected) in [
        (json!({ "name": "relay" }), "1000000"),
        (memory("128Mi"), "4096"),
        (memory("16Mi"), "1024"),
        (own, "7"),
    ] {
        let overlay = json!({ "spec": { "containers": [container] } });
        let built = template(&valid_with(&json!({ "relay": { "podTemplate": overlay } })));
        let variables = built["spec"]["containers"][0]["env"]
            .as_array()
            .unwrap()
            .iter();
        let limits = variables.filter(|variable| variable["name"] == NAME);
        assert_eq!(
            limits.map(|limit| &limit["value"]).collect::<Vec<_>>(),
            [expected]
        );
    }
}

#[test]
fn a_service_delay_reaches_nodes_and_relays_and_restarts_no_node() {
    let plain = valid_with(&json!({ "relay": {} }));
    let delayed = ValidatedCluster {
        service_delay: std::time::Duration::from_secs(10),
        ..plain.clone()
    };
    assert_eq!(built_from(&delayed), built_from(&plain));
    let variables = json!([{ "name": "STANDBY_SERVICE_DELAY_MS", "value": "10000" }]);
    assert_eq!(
        json!(pod(&delayed, "db-1"))["spec"]["containers"][0]["env"],
        variables
    );
    let relay = &template(&delayed)["spec"]["containers"][0];
    assert_eq!(relay["lifecycle"]["preStop"]["sleep"]["seconds"], 15);
}

#[test]
fn the_relay_changes_no_pod_of_a_node() {
    let without = pod_with(&json!({}), "db-1");
    assert_eq!(pod_with(&json!({ "relay": {} }), "db-1"), without);
}

#[test]
fn hibernation_keeps_the_service_and_runs_no_pods() {
    let cluster = valid_with(&json!({ "relay": {}, "hibernated": true }));
    assert!(service(&cluster).is_some());
    assert_eq!(daemon_set(&cluster), None);
}

#[test]
fn the_relay_admits_only_the_clients_of_the_nodes() {
    let sources = json!([{ "namespaceLabels": { "team": "web" } }]);
    let mut more = json!({
        "interface": "Zeo",
        "networkPolicy": { "clientsFrom": sources },
        "replicaGroups": [{ "name": "relay" }],
    });
    let ingress = |policy| json!(policy)["spec"]["ingress"].clone();
    let before = valid_with(&more);
    more["relay"] = json!({});
    let cluster = valid_with(&more);
    let of_relay = ingress(policy(&cluster));
    let mut of_nodes = ingress(network_policy(&cluster));
    assert_eq!(of_relay[0]["from"], of_nodes[0]["from"]);

    // The nodes gain one rule: the relayed ports, and no namespace but their own.
    let labels = json!({ "app.kubernetes.io/component": "relay", "standby.dev/relay": "db" });
    let expected = json!({
        "from": [{ "podSelector": { "matchLabels": labels } }],
        "ports": [{ "port": 8100, "protocol": "TCP" }, { "port": 8101, "protocol": "TCP" }],
    });
    assert_eq!(of_nodes.as_array_mut().unwrap().remove(1), expected);
    assert_eq!(of_nodes, ingress(network_policy(&before)));
    let of_group = network_policy(&cluster.groups[0]).unwrap();
    assert_eq!(of_group, network_policy(&before.groups[0]).unwrap());
    assert_ne!(
        of_group.metadata.name,
        policy(&cluster).unwrap().metadata.name
    );
}

#[test]
fn relay_pods_have_no_label_or_placement_of_the_nodes() {
    let plain = template(&valid_with(&json!({ "relay": {} })));
    assert_eq!(plain["metadata"]["labels"].get("standby.dev/cluster"), None);
    let cluster = ValidatedCluster {
        version: "9.9.9".into(),
        ..valid_with(&json!({
            "relay": {},
            "podMetadata": { "labels": { "team": "web" } },
            "placement": { "nodeSelector": { "disk": "nvme" }, "priorityClassName": "important" },
            "resources": { "requests": { "memory": "8Gi" } },
            "podTemplate": { "spec": { "automountServiceAccountToken": true } },
        }))
    };
    assert_eq!(template(&cluster), plain);
}

#[test]
fn the_template_replaces_the_defaults() {
    let tolerations = json!([{ "key": "web", "operator": "Exists" }]);
    let resources = json!({ "limits": { "cpu": "5m" } });
    let built = template(&valid_with(&json!({ "relay": { "podTemplate": {
        "metadata": { "labels": { "team": "web" }, "annotations": { "note": "ours" } },
        "spec": {
            "nodeSelector": { "pool": "web" },
            "tolerations": tolerations,
            "containers": [{ "name": "relay", "resources": resources }],
        },
    } } })));
    assert_eq!(built["metadata"]["labels"]["team"], "web");
    assert_eq!(built["metadata"]["annotations"]["note"], "ours");
    assert_eq!(built["spec"]["nodeSelector"]["pool"], "web");
    assert_eq!(built["spec"]["tolerations"], tolerations);
    assert_eq!(built["spec"]["containers"][0]["resources"], resources);
    assert_eq!(built["spec"]["containers"][0]["args"][0], "relay");
}

fn overlay_with(resources: &Value) -> Value {
    json!({ "spec": { "containers": [{ "name": "relay", "resources": resources }] } })
}

#[test]
fn moving_the_resources_out_of_the_template_replaces_no_pod() {
    let resources = json!({ "requests": { "cpu": "250m" }, "limits": { "memory": "128Mi" } });
    let before = valid_with(&json!({ "relay": { "podTemplate": overlay_with(&resources) } }));
    let after = valid_with(&json!({ "relay": { "resources": resources } }));
    assert_eq!(
        template(&after)["spec"]["containers"][0]["resources"],
        resources
    );
    assert_eq!(daemon_set(&after), daemon_set(&before));
    assert_eq!(built_from(&after), built_from(&valid_with(&json!({}))));
}

#[test]
fn empty_resources_keep_the_default_requests() {
    let empty = valid_with(&json!({ "relay": { "resources": {} } }));
    assert_eq!(
        template(&empty),
        template(&valid_with(&json!({ "relay": {} })))
    );
}

#[test]
fn the_template_overrides_only_the_amounts_that_it_sets() {
    let built = template(&valid_with(&json!({ "relay": {
        "resources": { "requests": { "cpu": 1, "memory": "16Mi" }, "limits": { "memory": "64Mi" } },
        "podTemplate": overlay_with(&json!({ "requests": { "cpu": "500m" } })),
    } })));
    assert_eq!(
        built["spec"]["containers"][0]["resources"],
        json!({ "requests": { "cpu": "500m", "memory": "16Mi" }, "limits": { "memory": "64Mi" } })
    );
}

#[test]
fn resources_with_which_no_relay_could_start_are_refused() {
    let limited = overlay_with(&json!({ "limits": { "cpu": "100m" } }));
    for (relay, expected) in [
        (
            json!({ "resources": { "limits": { "memory": "128m" } } }),
            "limits.memory is too small for any process",
        ),
        (
            json!({ "resources": { "requests": { "cpu": "2" }, "limits": { "cpu": "1" } } }),
            "requests.cpu (2) must be at most limits.cpu (1)",
        ),
        (
            json!({ "resources": { "requests": { "cpu": "2" } }, "podTemplate": limited }),
            "requests.cpu (2) must be at most limits.cpu (100m), after merging spec.relay.podTemplate",
        ),
    ] {
        assert_refused(
            &json!({ "relay": relay }),
            &format!("spec.relay.resources.{expected}"),
        );
    }
}

#[test]
fn the_fallback_tolerates_only_the_nodes_named_taints_and_keeps_a_users_choice() {
    let fallback = |relay: Value| {
        let tolerations =
            json!([{ "key": "disk", "operator": "Exists" }, { "operator": "Exists" }]);
        let cluster =
            valid_with(&json!({ "relay": relay, "placement": { "tolerations": tolerations } }));
        let restricted = with_named_tolerations(&cluster, daemon_set(&cluster).unwrap());
        json!(restricted)["spec"]["template"]["spec"]["tolerations"].clone()
    };
    assert_eq!(
        fallback(json!({})),
        json!([{ "key": "disk", "operator": "Exists" }])
    );
    let own = json!({ "podTemplate": { "spec": { "tolerations": [{ "operator": "Exists" }] } } });
    assert_eq!(fallback(own), Value::Null);
}

#[test]
fn bad_templates_are_refused() {
    let container = |container: Value| json!({ "spec": { "containers": [container] } });
    let host_port = json!({ "name": "relay", "ports": [{ "containerPort": 1, "hostPort": 1 }] });
    let reserved = json!({ "labels": { "standby.dev/cluster": "db" } });
    for (given, expected) in [
        (
            json!({ "nodeSelector": {} }),
            "nodeSelector is not a known field",
        ),
        (
            json!({ "spec": { "nodeSelektor": {} } }),
            "spec.nodeSelektor is not a known",
        ),
        (
            json!({ "spec": { "tolerations": 1 } }),
            "spec.tolerations is malformed",
        ),
        (
            json!({ "spec": { "hostNetwork": true } }),
            "spec.hostNetwork is set by",
        ),
        (
            container(host_port),
            "spec.containers[relay].ports is set by",
        ),
        (
            container(json!({ "name": "node" })),
            "spec.containers[node] cannot be added",
        ),
        (
            json!({ "metadata": reserved }),
            "metadata.labels: \"standby.dev/cluster\" is set by",
        ),
        (
            json!({ "metadata": { "labels": { "a": 1 } } }),
            "metadata.labels is malformed",
        ),
        (
            json!({ "metadata": { "name": "x" } }),
            "metadata.name cannot be set",
        ),
        (json!({ "metadata": 1 }), "metadata must be an object"),
    ] {
        let expected = format!("spec.relay.podTemplate.{expected}");
        assert_refused(&json!({ "relay": { "podTemplate": given } }), &expected);
    }
}

#[test]
fn every_port_has_one_number_in_the_service_its_fallbacks_and_the_policies() {
    let cluster = valid_with(
        &json!({"relay": {"fallback": "Direct", "memberPorts": true}, "networkPolicy": {"egress": true}}),
    );
    let rules = json!(policy(&cluster))["spec"].clone();
    for (object, field) in [
        (json!(service(&cluster))["spec"].clone(), "targetPort"),
        (json!(relay_primary(&cluster, Family::V4, &[])), "port"),
        (json!(relay_followers(&cluster, Family::V4, &[])), "port"),
        (rules["ingress"][0].clone(), "port"),
        (rules["egress"][0].clone(), "port"),
        (
            json!(network_policy(&cluster))["spec"]["ingress"][0].clone(),
            "port",
        ),
    ] {
        let numbers = [0, 1, 2, 3].map(|at| object["ports"][at][field].clone());
        assert_eq!(numbers, [2379, 2385, 2386, 2387], "{object}");
    }
    assert_eq!(built_from(&cluster), built_from(&valid_with(&json!({}))));
}

#[test]
fn member_ports_need_three_etcd_nodes() {
    let relay = json!({"memberPorts": true});
    assert_refused(
        &json!({"relay": relay, "interface": "Zeo"}),
        "needs spec.interface: Etcd",
    );
    assert_refused(
        &json!({"relay": relay, "instances": 2}),
        "needs at least 3 nodes",
    );
}

#[test]
fn the_ports_of_zeo_are_declared_as_plain_tcp() {
    let cluster = valid_with(&json!({"relay": {}, "interface": "Zeo"}));
    let ports = &json!(service(&cluster))["spec"]["ports"];
    assert_eq!(
        [&ports[0]["appProtocol"], &ports[1]["appProtocol"]],
        ["tcp", "tcp"]
    );
}
