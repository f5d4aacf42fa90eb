//! Service templates and egress rules.

use serde_json::{Value, json};
use standby_operator_core::resources::network_policy::network_policy;
use standby_operator_core::resources::relay;
use standby_operator_core::resources::service::{Access, service};
use standby_operator_core::spec::relay::Routing;
use standby_operator_core::spec::validate::ValidatedCluster;

use super::objects::{assert_refused, valid_with};

#[test]
fn a_template_applies_only_to_its_own_service() {
    let cluster = valid_with(&json!({
        "services": {
            "readWrite": {
                "type": "LoadBalancer",
                "labels": { "team": "shop" },
                "annotations": { "example.org/internal": "true" },
                "loadBalancerClass": "example.org/lb",
                "loadBalancerSourceRanges": ["10.1.0.0/16"],
            },
            "readOnly": { "type": "NodePort", "nodePort": 32_379 },
        },
        "replicaGroups": [{ "name": "eu" }, { "name": "us", "service": { "type": "LoadBalancer" } }],
    }));
    let [writes, replicas, reads] = Access::ALL.map(|access| json!(service(&cluster, access)));
    assert_eq!(writes["spec"]["type"], "LoadBalancer");
    assert_eq!(writes["spec"]["loadBalancerClass"], "example.org/lb");
    assert_eq!(writes["spec"]["loadBalancerSourceRanges"][0], "10.1.0.0/16");
    assert_eq!(writes["metadata"]["labels"]["team"], "shop");
    assert_eq!(writes["metadata"]["labels"]["standby.dev/cluster"], "db");
    assert_eq!(
        writes["metadata"]["annotations"]["example.org/internal"],
        "true"
    );
    assert_eq!(replicas["spec"]["ports"][0]["nodePort"], 32_379);
    assert_eq!(reads, json!(service(&valid_with(&json!({})), Access::Read)));
    for (group, expected) in cluster.groups.iter().zip(["ClusterIP", "LoadBalancer"]) {
        let own = json!(service(group, Access::ReadOnly));
        assert_eq!(own["spec"]["type"], expected);
        assert_eq!(own["spec"]["ports"][0].get("nodePort"), None);
    }
}

#[test]
fn bad_service_templates_are_refused() {
    let reserved = json!({ "labels": { "standby.dev/cluster": "other" } });
    assert_refused(
        &json!({ "services": { "read": reserved } }),
        "spec.services.read.labels: \"standby.dev/cluster\" is set by the operator",
    );
    let range = json!({ "type": "LoadBalancer", "loadBalancerSourceRanges": ["10.1.0.0"] });
    assert_refused(
        &json!({ "replicaGroups": [{ "name": "eu", "service": range }] }),
        "spec.replicaGroups[eu]: service.loadBalancerSourceRanges must hold CIDR blocks",
    );
}

fn policy(more: &Value) -> Value {
    json!(network_policy(&valid_with(more)))["spec"].clone()
}

fn ports(rule: &Value) -> Vec<String> {
    let all = rule["ports"].as_array().expect("ports").iter();
    all.map(|port| {
        format!(
            "{}/{}",
            port["port"],
            port["protocol"].as_str().expect("a protocol")
        )
    })
    .collect()
}

#[test]
fn egress_is_restricted_only_on_request() {
    let default = policy(&json!({}));
    assert_eq!(default["policyTypes"], json!(["Ingress"]));
    assert_eq!(default.get("egress"), None);

    let restricted = policy(&json!({ "networkPolicy": { "egress": true } }));
    assert_eq!(restricted["policyTypes"], json!(["Ingress", "Egress"]));
    let rules = restricted["egress"].as_array().unwrap();
    assert_eq!(rules.len(), 1);
    assert_eq!(ports(&rules[0]), ["2379/TCP", "2380/TCP", "2383/TCP"]);
    let nodes = json!([{ "podSelector": { "matchLabels": { "standby.dev/cluster": "db" } } }]);
    assert_eq!(rules[0]["to"], nodes);
}

#[test]
fn egress_admits_the_other_site_and_dns() {
    let policy = policy(&json!({
        "networkPolicy": { "egress": true },
        "replicaOf": {
            "site": "east", "clusterId": "c0ffee", "secretName": "upstream",
            "endpoints": ["feed.example.org:443", "[2001:db8::1]:30383"],
        },
    }));
    let expected = ["443/TCP", "2383/TCP", "30383/TCP"];
    assert_eq!(ports(&policy["egress"][1]), expected);
    let dns = ["53/TCP", "53/UDP", "5353/TCP", "5353/UDP"];
    assert_eq!(ports(&policy["egress"][2]), dns);
}

/// The sources that the nodes' and the relays' client ports admit, or `null` for all.
fn client_sources(cluster: &ValidatedCluster) -> [Value; 2] {
    [network_policy(cluster), relay::policy(cluster)]
        .map(|policy| json!(policy)["spec"]["ingress"][0]["from"].clone())
}

fn zeo_with(tls: &str) -> ValidatedCluster {
    valid_with(&json!({ "interface": "Zeo", "relay": {}, "tls": { "client": tls } }))
}

#[test]
fn without_credentials_only_the_own_namespace_connects() {
    let own_namespace = json!({ "podSelector": {} });
    for tls in ["Disabled", "ServerOnly"] {
        for sources in client_sources(&zeo_with(tls)) {
            assert_eq!(sources, json!([own_namespace]), "{tls}");
        }
    }
}

#[test]
fn with_credentials_clients_connect_from_anywhere() {
    let auth = json!({ "auth": { "rootPasswordSecret": { "name": "root" } } });
    let with_password = json!({ "relay": {}, "tls": { "client": "ServerOnly" }, "etcd": auth });
    for cluster in [zeo_with("Mutual"), valid_with(&with_password)] {
        assert_eq!(client_sources(&cluster), [Value::Null, Value::Null]);
    }
}

#[test]
fn the_policy_opens_only_once_no_pod_serves_without_credentials() {
    let plaintext = zeo_with("Disabled");
    let mut on_trial = zeo_with("Mutual");
    let mut rolling = on_trial.clone();
    on_trial.history.last_healthy = Some(Box::new(plaintext.clone()));
    rolling.history.previous = Some(Box::new(plaintext.clone()));
    for cluster in [on_trial, rolling] {
        assert_eq!(client_sources(&cluster), client_sources(&plaintext));
    }
}

#[test]
fn a_source_may_be_a_cidr_block() {
    let listing = |cidr| json!({ "networkPolicy": { "clientsFrom": [{ "cidr": cidr }] } });
    let first = &policy(&listing("10.1.0.0/16"))["ingress"][0]["from"][0];
    assert_eq!(*first, json!({ "ipBlock": { "cidr": "10.1.0.0/16" } }));
    assert_refused(&listing("10.1.0.0"), "clientsFrom[].cidr must hold CIDR");
}

#[test]
fn an_empty_relay_falls_back_to_a_node_and_requests_cpu() {
    let cluster = valid_with(&json!({ "relay": {} }));
    let routing = cluster.relay.as_ref().map(|relay| relay.routing);
    assert_eq!(routing, Some(Routing::LocalOrDirect));
    let pod = &json!(relay::daemon_set(&cluster))["spec"]["template"]["spec"];
    assert_eq!(pod["containers"][0]["resources"]["requests"]["cpu"], "100m");
}
