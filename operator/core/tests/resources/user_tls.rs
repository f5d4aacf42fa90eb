//! Additional names in server certificates, and the user's own certificates.

use jiff::Timestamp;
use serde_json::json;
use standby_operator_core::resources::pki::{Authority, Renewal, Subject, extra_names};
use standby_operator_core::resources::secret;
use standby_operator_core::spec::validate::{Settings, validate};

use super::objects::{assert_refused, pod_with, resource, settings, spec_with, valid_with};

#[test]
fn a_certificate_is_reissued_when_a_name_is_added_or_removed() {
    let given = [
        "DB.example.org",
        "*.db.example.org",
        "192.0.2.7",
        "2001:DB8:0::1",
        "localhost",
    ];
    let cluster = valid_with(&json!({ "tls": { "extraNames": given } }));
    let mut names = extra_names(&cluster, "db-1");
    names.truncate(given.len());
    let now: Timestamp = "2026-03-01T12:00:00Z".parse().unwrap();
    let authority = Authority::new("db", "shop", now).unwrap();
    let subject = Subject::of_node("db", "shop", "db-1");
    let renewal = |issued: &[String], wanted: &[String]| {
        let issued = authority.issue_with(&subject, issued, now).unwrap();
        authority.renewal_with(
            &secret::node(&cluster, "db-1", &issued),
            &subject,
            wanted,
            now,
        )
    };
    assert_eq!(renewal(&names, &names), None);
    assert_eq!(
        renewal(&[], &names),
        Some(Renewal::Name("db.example.org".into()))
    );
    let removed = Renewal::Surplus("2001:db8::1".into());
    assert_eq!(renewal(&names, &names[..3]), Some(removed));
}

#[test]
fn every_service_gets_a_name_in_the_cluster_domain() {
    let settings = Settings {
        cluster_domain: Some("k8s.example".into()),
        ..settings()
    };
    let spec = spec_with(&json!({ "replicaGroups": [{ "name": "eu" }] }));
    let cluster = validate(&resource("db", &spec), &settings, None).unwrap();
    let expected =
        ["rw", "ro", "r", "eu-ro"].map(|suffix| format!("db-{suffix}.shop.svc.k8s.example"));
    assert_eq!(extra_names(&cluster, "db-eu-1"), expected);
    let own = extra_names(&cluster, "db-1");
    let in_domain = own
        .iter()
        .filter_map(|name| name.strip_suffix(".shop.svc.k8s.example"));
    let expected = [
        "db-rw",
        "db-ro",
        "db-r",
        "db-ha",
        "db-relay",
        "db-1.db-nodes",
    ];
    assert_eq!(in_domain.collect::<Vec<_>>(), expected);
}

#[test]
fn malformed_and_reserved_names_are_refused() {
    for (name, expected) in [
        ("db.example.org:2379", "a DNS name or an IP address"),
        ("192.0.2.256", "a DNS name or an IP address"),
        ("Operator.standby.dev", "outside standby.dev"),
        ("*.standby.dev", "outside standby.dev"),
        ("db-2", "other than the name of a node"),
        ("db-eu-1", "other than the name of a node"),
    ] {
        assert_refused(&json!({ "tls": { "extraNames": [name] } }), expected);
    }
}

#[test]
fn only_the_needed_keys_of_the_users_secrets_are_mounted() {
    let tls = json!({
        "serverSecret": { "name": "server" },
        "clientCASecret": { "name": "tenant-ca", "key": "tls.crt" },
    });
    let spec = &pod_with(&json!({ "tls": tls }), "db-1")["spec"];
    let item = |key: &str, path: &str| json!({ "key": key, "path": path });
    let server = &spec["volumes"][2]["secret"];
    let trusted = &spec["volumes"][3]["secret"];
    assert_eq!(server["secretName"], "server");
    assert_eq!(
        server["items"],
        json!([item("tls.crt", "tls.crt"), item("tls.key", "tls.key")])
    );
    assert_eq!(trusted["secretName"], "tenant-ca");
    assert_eq!(trusted["items"], json!([item("tls.crt", "ca.crt")]));
    let node = &spec["containers"][0];
    for (flag, mount, file) in [
        ("cert-file", 2, "tls.crt"),
        ("key-file", 2, "tls.key"),
        ("trusted-ca-file", 3, "ca.crt"),
    ] {
        let directory = node["volumeMounts"][mount]["mountPath"].as_str().unwrap();
        let flag = json!(format!("--{flag}={directory}/{file}"));
        assert!(node["args"].as_array().unwrap().contains(&flag), "{flag}");
    }
}

#[test]
fn the_users_secrets_need_a_tls_mode_that_uses_them() {
    let secret = json!({ "name": "ours" });
    let plain = json!({ "tls": { "client": "Disabled", "serverSecret": secret } });
    assert_refused(&plain, "spec.tls.serverSecret needs");
    let anonymous = json!({ "tls": { "client": "ServerOnly", "clientCASecret": secret } });
    assert_refused(
        &anonymous,
        "spec.tls.clientCASecret needs spec.tls.client: Mutual",
    );
}
