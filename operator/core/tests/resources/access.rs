//! What restricts clients that need no credentials, and the record of the users' credentials.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde_json::{Value, json};
use standby_api::names::{ANNOTATION_CREDENTIALS, ANNOTATION_USERS};
use standby_core::credentials::Credential;
use standby_operator_core::resources::credentials::StoredLedger;
use standby_operator_core::resources::network_policy::network_policy;
use standby_operator_core::resources::service::{self, Access};

use super::objects::{assert_refused, valid_with};

fn exposed(tls: &str, service: &Value, sources: &Value) -> Value {
    json!({
        "tls": {"client": tls},
        "services": {"readWrite": service},
        "networkPolicy": {"clientsFrom": sources},
    })
}

#[test]
fn an_exposed_service_without_credentials_admits_only_the_listed_blocks() {
    let sources =
        json!([{"cidr": "192.168.1.10/24"}, {"cidr": "fd00::1/64"}, {"podLabels": {"a": "b"}}]);
    let blocks = json!(["192.168.1.0/24", "fd00::/64"]);
    let own = json!({"type": "LoadBalancer", "loadBalancerSourceRanges": ["10.0.0.0/8"]});
    for (tls, template, ranges, traffic) in [
        (
            "Disabled",
            json!({"type": "LoadBalancer"}),
            blocks,
            json!("Local"),
        ),
        ("ServerOnly", own, json!(["10.0.0.0/8"]), json!("Local")),
        (
            "Disabled",
            json!({"type": "NodePort"}),
            Value::Null,
            json!("Local"),
        ),
        (
            "Disabled",
            json!({"type": "ClusterIP"}),
            Value::Null,
            Value::Null,
        ),
        (
            "Mutual",
            json!({"type": "LoadBalancer"}),
            Value::Null,
            Value::Null,
        ),
    ] {
        let cluster = valid_with(&exposed(tls, &template, &sources));
        let spec = json!(service::service(&cluster, Access::ReadWrite).spec);
        assert_eq!(spec["loadBalancerSourceRanges"], ranges, "{tls} {template}");
        assert_eq!(spec["externalTrafficPolicy"], traffic, "{tls} {template}");
        let policy = json!(network_policy(&cluster));
        assert_eq!(
            policy["spec"]["ingress"][0]["from"][0]["ipBlock"]["cidr"],
            "192.168.1.0/24"
        );
    }
}

#[test]
fn sources_that_would_restrict_nothing_are_refused() {
    let balancer = json!({"type": "LoadBalancer"});
    for (sources, expected) in [
        (
            json!([{"podLabels": {"app": "shop"}}]),
            "must restrict the load balancer",
        ),
        (
            json!([{"podLabels": {"app": "shop/web"}}]),
            "podLabels has the value \"shop/web\"",
        ),
        (
            json!([{"namespaceLabels": {"a b": "c"}}]),
            "namespaceLabels has the key \"a b\"",
        ),
    ] {
        assert_refused(&exposed("Disabled", &balancer, &sources), expected);
    }
}

fn annotated(key: &str, value: &str) -> ObjectMeta {
    ObjectMeta {
        annotations: Some([(key.to_owned(), value.to_owned())].into()),
        ..ObjectMeta::default()
    }
}

#[test]
fn a_ledger_of_version_1_is_read_whole() {
    let text = include_str!("credentials-1.json");
    let holder = annotated(ANNOTATION_CREDENTIALS, text);
    let stored = StoredLedger::read(&holder, "new").unwrap();
    assert_eq!(stored.ledger.credentials.valid.len(), 2);
    assert_eq!(json!(stored), serde_json::from_str::<Value>(text).unwrap());
}

#[test]
fn the_certificates_of_the_last_release_are_valid_for_the_users_that_it_listed() {
    let cluster = valid_with(&json!({}));
    let stored = StoredLedger::first(
        &cluster,
        Some(&annotated(ANNOTATION_USERS, "kube,shop")),
        "new",
    );
    let is_valid = |user| (stored.ledger.credentials).has(user, Credential::default());
    assert!(is_valid("kube") && is_valid("shop") && !is_valid("removed"));
    assert_eq!(stored.secrets["db-user-shop"], "shop");

    let damaged = StoredLedger::read(&annotated(ANNOTATION_CREDENTIALS, "{"), "new").unwrap();
    assert!(damaged.ledger.credentials.valid.is_empty());
}
