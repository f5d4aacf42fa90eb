//! What `selftest` creates and deletes. No operator runs here, so every run ends early.

use http::Method;
use json_patch::merge;
use serde_json::{Value, json};

use crate::fixtures::healthy;
use crate::server::{CLUSTERS, Server};
use crate::verbs::run;

fn cluster_names(server: &Server) -> Vec<String> {
    let name = |path: &String| Some(path.strip_prefix(CLUSTERS)?.to_owned());
    server.with_state(|state| state.objects.keys().filter_map(name).collect())
}

#[tokio::test(start_paused = true)]
async fn like_copies_nothing_that_leads_to_the_originals_data_or_clients() {
    let mut original = healthy();
    let spec = json!({
        "storage": {"storageClassName": "fast", "size": "500Gi", "deletionPolicy": "Retain"},
        "placement": {"nodeSelector": {"pool": "storage"}},
        "relay": {"mode": "Sidecar"},
        "tls": {"client": "ServerOnly", "serverSecret": {"name": "private"}},
        "backup": {"store": {"url": "s3://private"}},
        "podMetadata": {"labels": {"app": "private"}},
        "deletionProtection": true,
        "failover": {"mode": "Manual"},
        "podTemplate": {"spec": {"runtimeClassName": "gvisor", "volumes": [{"name": "private"}]}},
    });
    merge(&mut original["spec"], &spec);
    let server = Server::with(&[original]);
    let (printed, code) = run(&server, "selftest --like db").await.unwrap();
    assert!(
        printed.ends_with("3 passed, 1 with a warning, 1 failed, 13 skipped\n"),
        "{printed}"
    );
    assert_eq!(code, 1);

    let created = server.with_state(|state| {
        state
            .calls
            .iter()
            .find(|call| call.method == Method::POST)
            .cloned()
    });
    let copy = &created.unwrap().body["spec"];
    for field in [
        "/storage/storageClassName",
        "/placement/nodeSelector",
        "/relay/mode",
        "/tls/client",
        "/failover/mode",
        "/podTemplate/spec/runtimeClassName",
    ] {
        assert_eq!(copy.pointer(field), spec.pointer(field));
    }
    assert_eq!(copy["storage"]["size"], "20Gi");
    assert_eq!(copy["storage"]["deletionPolicy"], "Delete");
    assert!(
        printed.contains("not copied: podMetadata.labels, podTemplate.spec.volumes"),
        "{printed}"
    );
    for part in ["private", "Retain", "500Gi", r#""deletionProtection":true"#] {
        assert!(!copy.to_string().contains(part), "{copy}");
    }
    assert_eq!(cluster_names(&server), ["/db"]);
}

#[tokio::test(start_paused = true)]
async fn an_explicit_size_wins_over_like_even_if_it_equals_the_default() {
    for (command, size) in [
        ("selftest", "1Gi"),
        ("selftest db", "8Gi"),
        ("selftest --like db", "8Gi"),
        ("selftest --like db --storage-size 1Gi", "1Gi"),
    ] {
        let mut original = healthy();
        original["spec"]["storage"]["size"] = "8Gi".into();
        let server = Server::with(&[original]);
        run(&server, command).await.unwrap();
        let calls = server.with_state(|state| state.calls.clone());
        let created = calls.iter().find(|call| call.method == Method::POST);
        assert_eq!(
            created.unwrap().body["spec"]["storage"]["size"],
            size,
            "{command}"
        );
    }
}

#[tokio::test]
async fn clean_up_spares_a_copy_of_a_scratch_cluster() {
    let clusters = ["selftest-1", "selftest-copy"].map(|name| {
        let mut cluster = healthy();
        merge(
            &mut cluster["metadata"],
            &json!({"name": name, "labels": {"standby.dev/selftest": "selftest-1"}}),
        );
        cluster
    });
    let server = Server::with(&clusters);
    assert_eq!(run(&server, "selftest --clean-up").await.unwrap().1, 0);
    assert_eq!(cluster_names(&server), ["/selftest-copy"]);
}

#[tokio::test(start_paused = true)]
async fn only_webhooks_on_the_path_of_a_failover_are_named() {
    let webhook = |name: &str, resource: &str, team: &str| -> Value {
        let rule = json!({"operations": ["*"], "apiGroups": ["*"], "resources": [resource]});
        json!({"name": name, "rules": [rule], "namespaceSelector": {"matchLabels": {"team": team}}})
    };
    let webhooks = [
        webhook("everything", "*", "ours"),
        webhook("pods", "pods", "ours"),
        webhook("elsewhere", "standbyviews", "theirs"),
        webhook("slices", "endpointslices", "ours"),
    ];
    let server = Server::with(&[]);
    server.with_state(|state| {
        let path = "/apis/admissionregistration.k8s.io/v1/validatingwebhookconfigurations/policy";
        state
            .objects
            .insert(path.into(), json!({"webhooks": webhooks}));
        state.objects.insert(
            "/api/v1/namespaces/shop".into(),
            json!({"metadata": {"labels": {"team": "ours"}}}),
        );
    });
    let (printed, _) = run(&server, "selftest").await.unwrap();
    assert!(
        printed.contains("is down: everything, slices\n"),
        "{printed}"
    );
}
