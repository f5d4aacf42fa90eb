//! `status` says which clients are admitted, and agrees with the operator.

use serde_json::{Value, json};
use standby_kubectl::render::Render;
use standby_operator_core::spec::validate::{Settings, validate};

use crate::fixtures::{healthy, new, now, typed};
use crate::output::status;

fn with_spec(mut cluster: Value, patch: &Value) -> Value {
    json_patch::merge(&mut cluster["spec"], patch);
    cluster
}

fn rows(cluster: &Value) -> [String; 2] {
    let text = status(cluster).render(now());
    ["Admits", "Credentials"].map(|name| {
        let row = text.lines().find_map(|line| line.strip_prefix(name));
        row.expect("the row").trim().to_owned()
    })
}

#[test]
fn the_rows_name_the_sources_and_the_credentials() {
    const ANYWHERE: &str = "clients from anywhere";
    const OWN: &str = "only pods in namespace shop";
    let auth = json!({"auth": {"rootPasswordSecret": {"name": "root"}}});
    let sources = json!([
        {"podLabels": {"app": "web", "tier": "front"}},
        {"namespaceLabels": {"team": "cms"}},
        {"cidr": "10.1.0.0/16"},
    ]);
    for (patch, from, credentials) in [
        (json!({}), ANYWHERE, "a certificate of the cluster's CA"),
        (json!({"tls": {"client": "ServerOnly"}}), OWN, "none"),
        (
            json!({"tls": {"client": "Disabled"}}),
            OWN,
            "none, without TLS",
        ),
        (
            json!({"tls": {"client": "ServerOnly"}, "etcd": auth}),
            ANYWHERE,
            "an etcd user's password",
        ),
        (
            json!({"tls": {"clientCASecret": {"name": "tenants"}}, "etcd": {"users": [{"name": "shop", "read": ["/a/"]}]}}),
            ANYWHERE,
            "a certificate of the cluster's CA or of a CA in Secret tenants, and an etcd user",
        ),
        (
            json!({"tls": {"client": "ServerOnly"}, "networkPolicy": {"enabled": false}}),
            "clients from anywhere: the NetworkPolicy is disabled",
            "none",
        ),
        (
            json!({"tls": {"client": "ServerOnly"}, "networkPolicy": {"clientsFrom": sources}}),
            "only pods with app=web,tier=front in namespace shop; pods in namespaces with team=cms; \
             addresses in 10.1.0.0/16",
            "none",
        ),
    ] {
        let cluster = with_spec(new(), &patch);
        assert_eq!(rows(&cluster), [from, credentials], "{patch}");
        let enforced = validate(&typed(&cluster), &Settings::default(), None).unwrap();
        assert_eq!(status(&cluster).access.from, enforced.client_sources());
    }
}

#[test]
fn pods_of_an_earlier_spec_keep_the_policy_closed() {
    for list in ["lastHealthy", "previous"] {
        let mut cluster = healthy();
        let earlier = json!({"image": "node:1", "spec": {"tls": {"client": "ServerOnly"}}});
        cluster["status"]["rollout"] = json!({list: [earlier]});
        let expected = [
            "only pods in namespace shop",
            "a certificate of the cluster's CA; until the pods are updated, some ask for none",
        ];
        assert_eq!(rows(&cluster), expected);
    }
}

#[test]
fn the_users_are_listed_with_their_secrets_and_overlaps() {
    let mut cluster = healthy();
    cluster["status"]["users"] = json!([
        {"name": "audit", "secretName": "db-user-audit", "secretReady": false, "overlapsWith": ["shop"]},
        {"name": "shop", "secretName": "shop-etcd", "secretReady": true},
    ]);
    let text = status(&cluster).render(now());
    let row =
        "audit (Secret db-user-audit pending; shares keys with shop), shop (Secret shop-etcd)";
    assert!(text.contains(row), "{text}");
}
