//! The flags for `spec.etcd`.

use serde_json::{Value, json};

use super::objects::{assert_refused, pod_with, valid_with};

fn pod(etcd: &Value) -> Value {
    pod_with(&json!({ "etcd": etcd }), "db-1")
}

#[test]
fn both_forms_give_the_same_pod() {
    let old =
        json!({ "quotaBackendBytes": 2_147_483_648_i64, "autoCompactionRetentionMs": 5_400_000 });
    let new = json!({ "quota": "2Gi", "autoCompactionRetention": "1h30m" });
    assert_eq!(pod(&old), pod(&new));
    assert_eq!(
        pod(&json!({ "autoCompactionRetentionMs": 0 })),
        pod(&json!({ "autoCompactionRetention": "0s" }))
    );
}

#[test]
fn limits_and_revisions_become_flags() {
    let pod = pod(
        &json!({ "maxRequestSize": "1.5Mi", "maxTxnOps": 512, "autoCompactionRevisions": 1_000 }),
    );
    let flags = pod["spec"]["containers"][0]["args"].as_array().unwrap();
    let expected = [
        "--auto-compaction-mode=revision",
        "--auto-compaction-retention=1000",
        "--max-request-bytes=1572864",
        "--max-txn-ops=512",
    ];
    assert_eq!(flags[flags.len() - 4..], expected);
}

#[test]
fn bad_values_and_both_forms_are_refused() {
    for (etcd, expected) in [
        (
            json!({ "quota": "1Gi", "quotaBackendBytes": 67_108_864 }),
            "only one of quota and",
        ),
        (
            json!({ "autoCompactionRetention": "1h", "autoCompactionRetentionMs": 0 }),
            "only one of",
        ),
        (
            json!({ "autoCompactionRetention": "1h", "autoCompactionRevisions": 9 }),
            "only one of",
        ),
        (
            json!({ "quota": "10Gi" }),
            "less than storage.size, was \"10Gi\"",
        ),
        (
            json!({ "quota": "2GB" }),
            "spec.etcd.quota must be a quantity",
        ),
        (
            json!({ "autoCompactionRetention": "30s" }),
            "from 1m to 744h, was \"30s\"",
        ),
        (
            json!({ "autoCompactionRetention": "-1h" }),
            "from 1m to 744h",
        ),
        (json!({ "maxRequestSize": "17Mi" }), "from 1Ki to 16Mi"),
        (json!({ "maxTxnOps": 0 }), "maxTxnOps must be between 1 and"),
    ] {
        assert_refused(&json!({ "etcd": etcd }), expected);
    }
}

#[test]
fn the_root_password_reaches_every_node_as_a_file() {
    let auth = json!({ "auth": { "rootPasswordSecret": { "name": "admin" } } });
    let spec = json!({ "etcd": auth, "replicaGroups": [{ "name": "eu" }] });
    for name in ["db-1", "db-eu-1"] {
        let pod = &pod_with(&spec, name)["spec"];
        let secret = &pod["volumes"][2]["secret"];
        let node = &pod["containers"][0];
        assert_eq!(secret["secretName"], "admin");
        let items = json!([{ "key": "password", "path": "root" }]);
        assert_eq!(secret["items"], items);
        let directory = node["volumeMounts"][2]["mountPath"].as_str().unwrap();
        let flag = json!(format!("--root-password-file={directory}/root"));
        assert!(node["args"].as_array().unwrap().contains(&flag));
    }
    // The hash in the metadata differs, so setting the field replaces the pods.
    assert_ne!(pod(&auth)["metadata"], pod(&json!({}))["metadata"]);
}

#[test]
fn a_tenant_quota_becomes_a_flag_unless_it_cannot_work() {
    let auth = json!({ "rootPasswordSecret": { "name": "admin" } });
    let valid = json!({ "tenantQuota": "400Mi", "autoCompactionRetention": "5m", "auth": auth });
    assert!(
        pod(&valid)
            .to_string()
            .contains("--tenant-quota-bytes=419430400")
    );
    for (field, value, expected) in [
        ("auth", Value::Null, "needs etcd.auth"),
        ("autoCompactionRetention", json!("0s"), "above 0s"),
        ("autoCompactionRetention", Value::Null, "above 0s"),
        ("quota", json!("700Mi"), "half of the store's quota"),
        ("tenantQuota", json!("1500Mi"), "half of the store's quota"),
        ("tenantQuota", json!("400m"), "was \"400m\""),
    ] {
        let mut etcd = valid.clone();
        etcd[field] = value;
        assert_refused(&json!({ "etcd": etcd }), expected);
    }
}

#[test]
fn users_change_no_pod_and_suffice_for_a_tenant_quota() {
    let with_users = |users: Value| {
        pod(&json!({ "tenantQuota": "400Mi", "autoCompactionRetention": "5m", "users": users }))
    };
    let kube = json!({ "name": "kube", "kubeApiserverPrefix": "/registry" });
    assert_eq!(with_users(json!([kube])), with_users(json!([])));
    assert_eq!(pod(&json!({ "users": [kube] })), pod(&json!({})));
}

#[test]
fn an_api_servers_prefix_ends_in_one_slash() {
    for prefix in ["/red", "/red/"] {
        let users = json!([{ "name": "red", "kubeApiserverPrefix": prefix }]);
        let users = valid_with(&json!({ "etcd": { "users": users } })).users;
        assert_eq!(users.unwrap().list[0].read_write, ["/red/"]);
    }
}

#[test]
fn users_that_cannot_work_are_refused() {
    let a = json!({ "name": "a" });
    let large = json!({ "name": "a", "read": vec!["x".repeat(256); 100] });
    for (users, expected) in [
        (json!([a, a]), "lists a twice"),
        (json!([{ "name": "root" }]), "was \"root\""),
        (json!([{ "name": "client.standby.dev" }]), "DNS labels"),
        (json!([{ "name": "eu-1-tls" }]), "do not end in -tls"),
        (json!([{ "name": "a", "read": [""] }]), "an empty prefix"),
        (
            json!([{ "name": "a", "read": ["/a/*"] }]),
            "* is no wildcard",
        ),
        (
            json!([{ "name": "a", "secret": { "name": "db-ca" } }]),
            "for no other Secret",
        ),
        (
            json!([{ "name": "a", "secret": { "name": "db-eu-2-tls" } }]),
            "for no other Secret",
        ),
        (
            json!([a, { "name": "b", "secret": { "name": "db-user-a" } }]),
            "gives a and b the Secret",
        ),
        (
            json!([{ "name": "a", "secret": { "labels": { "app": "a/b" } } }]),
            "users[a].secret.labels",
        ),
        (json!([large]), "at most 24576 bytes"),
    ] {
        assert_refused(&json!({ "etcd": { "users": users } }), expected);
    }
    let kube = json!([{ "name": "kube", "kubeApiserverPrefix": "/registry" }]);
    let uncompacted = json!({ "users": kube, "autoCompactionRetention": "0s" });
    assert_refused(&json!({ "etcd": uncompacted }), "kube does not compact");
    let etcd = json!({ "users": [a] });
    let plaintext = json!({ "etcd": etcd, "tls": { "client": "Disabled" } });
    assert_refused(&plaintext, "needs spec.tls.client: Mutual");
    let zeo = json!({ "etcd": etcd, "interface": "Zeo" });
    assert_refused(&zeo, "needs spec.interface: Etcd");
}
