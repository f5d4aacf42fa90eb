//! The verbs `backup`, `backups` and `restore`.

use json_patch::merge;
use serde_json::{Value, json};
use standby_kubectl::document::{BackupsDocument, StatusDocument};
use standby_kubectl::render::Render;

use crate::fixtures::{healthy, now, typed};
use crate::server::{CLUSTERS, Server};
use crate::verbs::{error, run};

const SAMPLE: &str = concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/../../docs/samples/backup.yaml"
);

pub fn condition(kind: &str, status: &str, reason: &str, message: &str) -> Value {
    json!({"type": kind, "status": status, "reason": reason, "message": message,
           "lastTransitionTime": "2026-11-21T09:00:00Z"})
}

pub fn backed_up() -> Value {
    let mut cluster = healthy();
    let message = "writes are archived to s3://backups/standby";
    let patch = json!({
        "spec": {
            "backup": {"store": {"url": "s3://backups/standby", "credentialsSecret": {"name": "s3"}}},
            "failover": {"preference": {"nodes": ["db-2"]}},
        },
        "status": {
            "conditions": [condition("BackedUp", "True", "Archiving", message)],
            "backup": {
                "clusterId": "c0ffee", "storedBytes": 91_000_000,
                "lastBase": "2026-11-21T02:00:00Z",
                "restorable": [{"history": 0, "from": "2026-11-20T02:00:00.120000Z",
                                "until": "2026-11-21T11:59:52.004000Z"}],
                "predecessors": [{"clusterId": "beef", "history": 0,
                    "from": "2026-11-18T02:00:00.000000Z", "until": "2026-11-20T01:00:00.000000Z"}],
                "bases": [
                    {"name": "second", "history": 0, "time": "2026-11-21T02:00:00Z",
                     "revision": 52_113, "bytes": 42_000_000},
                    {"name": "first", "history": 0, "time": "2026-11-20T02:00:00Z",
                     "revision": 17_004, "bytes": 9_000, "verified": "2026-11-20T04:00:00Z"},
                ],
            },
        },
    });
    merge(&mut cluster, &patch);
    cluster
}

/// A server with `cluster` and the Secrets that it names.
pub fn with_secret(cluster: Value) -> Server {
    let server = Server::with(&[cluster]);
    for name in ["s3", "tenants"] {
        let secret = json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": name}});
        let path = format!("/api/v1/namespaces/shop/secrets/{name}");
        server.with_state(|state| state.objects.insert(path, secret));
    }
    server
}

pub async fn manifest(server: &Server, line: &str) -> Value {
    let (printed, code) = run(server, line).await.expect("the command succeeds");
    assert_eq!(code, 0, "{printed}");
    serde_yaml::from_str(&printed).expect("YAML")
}

#[test]
fn backups_and_status_show_what_can_be_restored() {
    let cluster = typed(&backed_up());
    let text = BackupsDocument::new(&cluster).unwrap().render(now());
    for part in [
        "2026-11-20T02:00:00.120Z  2026-11-21T11:59:52.004Z  0",
        "second  2026-11-21T02:00:00Z  52113     40.0MiB  never",
        "first   2026-11-20T02:00:00Z  17004     8.7KiB   32h ago",
        "2026-11-18T02:00:00.000Z  2026-11-20T01:00:00.000Z  0        beef",
        "True, Archiving",
    ] {
        assert!(text.contains(part), "{part:?} is not in\n{text}");
    }
    let text = StatusDocument::new(&cluster, None).render(now());
    let line = "restorable until 7s ago; last base backup 10h ago; last verified never";
    assert!(text.contains(line), "{text}");
}

#[tokio::test]
async fn every_verb_refuses_a_cluster_without_backups() {
    let server = Server::with(&[healthy()]);
    for line in ["backup", "backups", "restore new --from db"] {
        let error = error(&server, line).await;
        assert_eq!(error.to_string(), "refused: shop/db has no backups");
    }
    assert!(server.patches().is_empty());
}

#[tokio::test]
async fn each_backup_request_has_a_new_value() {
    let server = with_secret(backed_up());
    for line in ["backup", "backup", "backup --verify"] {
        run(&server, line).await.expect("the command succeeds");
    }
    let patches = server.patches();
    let value = |at: usize, key: &str| patches[at].body["metadata"]["annotations"][key].clone();
    assert!(value(0, "standby.dev/backup").is_string());
    assert_ne!(
        value(0, "standby.dev/backup"),
        value(1, "standby.dev/backup")
    );
    assert!(value(2, "standby.dev/verify-backup").is_string());
}

#[tokio::test]
async fn restore_prints_the_spec_of_the_source_with_a_bootstrap() {
    let server = with_secret(backed_up());
    let line = "restore old --from shop/db -n bank --time 2026-11-21T12:30:00+02:00";
    let printed = manifest(&server, line).await;
    assert_eq!(
        printed["metadata"],
        json!({"name": "old", "namespace": "bank"})
    );
    let spec = &printed["spec"];
    let fields: Vec<&String> = spec.as_object().unwrap().keys().collect();
    assert_eq!(fields.len(), 3, "{fields:?}");
    assert_eq!(spec["storage"]["size"], "10Gi");
    assert_eq!(
        spec["bootstrap"]["restore"],
        json!({"store": spec["backup"]["store"], "namespace": "shop", "name": "db",
               "clusterId": "c0ffee", "target": {"time": "2026-11-21T10:30:00Z"}})
    );
    let mismatch = error(&server, "restore old --from db --tid 0x03f0").await;
    assert_eq!(mismatch.exit_code(), 2, "{mismatch}");
}

#[tokio::test]
async fn restore_needs_only_the_manifest_of_a_lost_cluster() {
    let server = Server::with(&[]);
    let line = format!("restore db --from-file {SAMPLE} --from gone/orders --revision 7");
    let spec = &manifest(&server, &line).await["spec"];
    let restore = &spec["bootstrap"]["restore"];
    assert_eq!(restore["namespace"], "gone");
    assert_eq!(restore["name"], "orders");
    assert_eq!(restore["target"], json!({"revision": 7}));
    assert_eq!(restore.get("clusterId"), None);

    let other = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/../../charts/standby/Chart.yaml"
    );
    let error = error(&server, &format!("restore db --from-file {other}")).await;
    assert!(error.to_string().ends_with("has 0"), "{error}");
}

const TYPED: &str = r#"
apiVersion: v1
kind: List
items:
- {apiVersion: v1, kind: Secret, metadata: {name: keys}}
- apiVersion: standby.dev/v1alpha1
  kind: StandbyCluster
  metadata: {name: db}
  spec:
    deletionProtection: yes
    failover:
    storage: {size: 1Gi}
    resources: {requests: {cpu: 1}}
    podTemplate:
      metadata: {annotations: {"on": "yes"}}
      spec: {volumes: [{name: v, secret: {secretName: s, defaultMode: 0440}}]}
    backup:
      store: {<<: {encryptionSecret: {name: keys}}, url: "s3://b"}
"#;

#[tokio::test]
async fn restore_refuses_a_source_without_a_name() {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, TYPED.replace("{name: db}", "{}")).unwrap();
    let line = format!("restore db --from-file {}", file.path().display());
    let error = error(&Server::with(&[]), &line).await;
    assert!(error.to_string().contains("no metadata.name"), "{error}");
}

#[tokio::test]
async fn restore_reads_and_writes_the_yaml_of_kubectl() {
    let server = Server::with(&[]);
    let file = tempfile::NamedTempFile::new().unwrap();
    let line = format!("restore db --from-file {}", file.path().display());
    let marked = format!("\u{feff}{TYPED}");
    let utf16: Vec<u8> = marked.encode_utf16().flat_map(u16::to_le_bytes).collect();
    for contents in [TYPED.as_bytes(), marked.as_bytes(), &utf16] {
        std::fs::write(&file, contents).unwrap();
        let (printed, _) = run(&server, &line).await.unwrap();
        for part in [r#""on": "yes""#, "defaultMode: 288", "Protection: true"] {
            assert!(printed.contains(part), "{part:?} is not in\n{printed}");
        }
        let spec = &manifest(&server, &line).await["spec"];
        for store in [&spec["backup"], &spec["bootstrap"]["restore"]] {
            assert_eq!(store["store"]["encryptionSecret"]["name"], "keys");
        }
    }
    std::fs::write(&file, TYPED.replace("encryptionSecret", "encryption")).unwrap();
    let error = error(&server, &line).await.to_string();
    assert!(error.ends_with(": spec.backup.store.encryption"), "{error}");
}

#[tokio::test]
async fn restore_takes_entries_without_a_value_and_names_a_field_of_the_wrong_type() {
    let server = Server::with(&[]);
    let file = tempfile::NamedTempFile::new().unwrap();
    let line = format!("restore db --from-file {}", file.path().display());
    let empty = TYPED
        .replace(
            "{name: db}",
            "{name: db, labels: {team: }, annotations: {note: }}",
        )
        .replace("failover:", "podMetadata: {labels: {a: , b: c}}");
    std::fs::write(&file, empty).unwrap();
    let printed = manifest(&server, &line).await;
    assert_eq!(printed["metadata"]["labels"], json!({"team": ""}));
    assert_eq!(printed["metadata"]["annotations"], json!({"note": ""}));
    assert_eq!(printed["spec"]["podMetadata"]["labels"], json!({"b": "c"}));
    for (right, wrong, field) in [
        (
            "{name: db}",
            "{name: db, labels: {team: 7}}",
            "metadata.labels.team",
        ),
        ("failover:", "instances: three", "spec.instances"),
        (r#"url: "s3://b""#, "url: [a]", "spec.backup.store.url"),
    ] {
        std::fs::write(&file, TYPED.replace(right, wrong)).unwrap();
        let error = error(&server, &line).await.to_string();
        assert!(error.contains(&format!("{field}: invalid type")), "{error}");
    }
}

#[tokio::test(start_paused = true)]
async fn restore_waits_for_a_ready_cluster_or_a_failure() {
    let restored = condition("Restored", "True", "Restored", "restored revision 7");
    let ready = condition("Ready", "True", "ClusterIsReady", "");
    let failed = condition("Stalled", "True", "RestoreFailed", "WrongKey: no key k1");
    for (last, expected, exit_code) in [
        (json!([restored, ready]), "done: restored revision 7", 0),
        (json!([failed]), "refused: WrongKey: no key k1", 4),
    ] {
        let server = with_secret(backed_up());
        server.with_state(|state| {
            let steps = [json!([]), json!([restored]), last];
            state.script = steps
                .map(|conditions| json!({"status": {"conditions": conditions}}))
                .into();
        });
        let line = "restore new --from db --apply --wait";
        let (printed, code) = run(&server, line).await.expect("an outcome");
        assert!(printed.contains(expected), "{printed}");
        assert_eq!(code, exit_code);
        server.with_state(|state| {
            let created = &state.objects[&format!("{CLUSTERS}/new")];
            assert_eq!(created["spec"]["bootstrap"]["restore"]["name"], "db");
        });
    }
}

#[tokio::test]
async fn restore_never_changes_an_existing_cluster() {
    let server = with_secret(backed_up());
    let error = error(&server, "restore db --from db --apply").await;
    assert_eq!(error.to_string(), "refused: shop/db exists already");
    assert!(server.patches().is_empty());
}

#[tokio::test]
async fn every_copy_keeps_its_volumes_and_only_a_successor_its_protection() {
    let mut cluster = backed_up();
    let spec = json!({"deletionProtection": true, "backup": {"onCreate": "RestoreIfPresent"}});
    merge(&mut cluster, &json!({"spec": spec}));
    let cluster_text = cluster.to_string();
    let server = with_secret(cluster);
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, cluster_text).unwrap();
    let saved = format!("new --from-file {}", file.path().display());
    for (arguments, protection) in [
        ("new --from db", None),
        (&saved, None),
        ("db --from db", Some(true)),
        ("new --from db --replaces-source", Some(true)),
        (&format!("{saved} --from gone"), Some(true)),
    ] {
        let spec = &manifest(&server, &format!("restore {arguments}")).await["spec"];
        assert_eq!(spec["storage"]["deletionPolicy"], "Retain");
        assert_eq!(spec["deletionProtection"].as_bool(), protection);
        assert_eq!(spec["backup"]["onCreate"], "RestoreIfPresent");
    }
}

#[tokio::test]
async fn restore_leaves_retained_pvcs_to_the_operator() {
    let server = with_secret(backed_up());
    let labels = json!({"standby.dev/cluster": "new"});
    let pvc = json!({"metadata": {"name": "new-1", "namespace": "shop", "labels": labels}});
    let path = "/api/v1/namespaces/shop/persistentvolumeclaims/new-1";
    server.with_state(|state| state.objects.insert(path.into(), pvc));
    run(&server, "restore new --from db --apply").await.unwrap();
    assert!(server.with_state(|state| state.objects.contains_key(&format!("{CLUSTERS}/new"))));
}

/// A cluster with everything that only one cluster can have.
fn exclusive() -> Value {
    let placement = json!({
        "affinity": {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [
            {"topologyKey": "rack", "labelSelector": {"matchLabels": {"app": "orders"}}}]}},
        "topologySpreadConstraints": [{"topologyKey": "row", "maxSkew": 1,
            "labelSelector": {"matchLabels": {"standby.dev/cluster": "db"}}}],
    });
    let port = json!({"type": "NodePort", "nodePort": 30_379});
    let named = json!({"type": "LoadBalancer", "annotations": {
        "external-dns.alpha.kubernetes.io/hostname": "db.example.org", "example.org/internal": "true"}});
    let sidecar = json!([{"name": "agent", "ports": [{"containerPort": 9, "hostPort": 9}]}]);
    let template = json!({"spec": {"containers": sidecar, "initContainers": sidecar}});
    let mut cluster = backed_up();
    let spec = json!({
        "services": {"readWrite": port, "readOnly": port, "read": named, "highAvailability": port},
        "feed": {"serviceType": "NodePort", "nodePort": 30_383},
        "tls": {"serverSecret": {"name": "db-server"}, "clientCASecret": {"name": "tenants"}},
        "podMetadata": {"labels": {"app": "orders", "team": "shop"}},
        "inheritedMetadata": {"labels": {"app": "orders"},
            "annotations": {"argocd.argoproj.io/tracking-id": "orders"}},
        "placement": placement,
        "podTemplate": template,
        "replicaGroups": [
            {"name": "far", "service": port, "placement": placement, "podTemplate": template},
            {"name": "near", "service": named},
        ],
    });
    merge(&mut cluster, &json!({"spec": spec}));
    cluster
}

const EXCLUSIVE: [&str; 8] = [
    "\"nodePort\"",
    "hostPort",
    "db.example.org",
    "LoadBalancer",
    "db-server",
    "orders",
    "labelSelector",
    "db-2",
];

#[tokio::test]
async fn a_copy_takes_nothing_that_its_source_holds() {
    let server = with_secret(exclusive());
    for line in ["restore new --from db", "restore db --from shop/db -n bank"] {
        let spec = &manifest(&server, line).await["spec"];
        for part in EXCLUSIVE {
            assert!(!spec.to_string().contains(part), "{part} in {spec:#}");
        }
        assert_eq!(spec["services"]["readWrite"], json!({"type": "NodePort"}));
        assert_eq!(spec["tls"]["clientCASecret"]["name"], "tenants");
        assert_eq!(spec["podMetadata"]["labels"], json!({"team": "shop"}));
        assert_eq!(
            spec["placement"]["topologySpreadConstraints"][0]["maxSkew"],
            1
        );
    }
    let (printed, _) = run(&server, "restore new --from db --apply").await.unwrap();
    for path in [
        "spec.services.read,",
        "spec.replicaGroups[0].service.nodePort",
    ] {
        assert!(printed.contains(path), "{printed}");
    }
}

#[tokio::test]
async fn a_successor_keeps_the_addresses_of_its_source() {
    let server = with_secret(exclusive());
    let spec = manifest(&server, "restore db --from db").await["spec"].to_string();
    for part in EXCLUSIVE {
        assert!(spec.contains(part), "{part} is not in {spec}");
    }
}

#[tokio::test]
async fn a_copy_restores_with_an_account_that_the_cloud_trusts() {
    let mut cluster = backed_up();
    let identity =
        json!({"serviceAccountAnnotations": {"role": "backups"}, "podLabels": {"use": "true"}});
    let store = json!({"url": "s3://backups", "workloadIdentity": identity});
    cluster["spec"]["backup"]["store"] = store;
    let server = with_secret(cluster);
    let account = "/spec/bootstrap/restore/store/workloadIdentity";
    let beside = manifest(&server, "restore new --from db").await;
    let borrowed = json!({"serviceAccountName": "db-backup", "podLabels": {"use": "true"}});
    assert_eq!(beside.pointer(account), Some(&borrowed));
    assert_eq!(
        beside["spec"]["backup"]["store"]["workloadIdentity"],
        identity
    );
    // An account cannot be used from another namespace.
    let elsewhere = manifest(&server, "restore new --from shop/db -n bank").await;
    assert_eq!(elsewhere.pointer(account), Some(&identity));
    let (printed, _) = run(&server, "restore new --from db --apply").await.unwrap();
    assert!(
        printed.contains("access the store: new-backup\n"),
        "{printed}"
    );
}

#[tokio::test]
async fn a_restore_gets_volumes_as_large_as_those_of_its_source_have_grown() {
    const PVCS: &str = "/api/v1/namespaces/shop/persistentvolumeclaims";
    let mut cluster = backed_up();
    cluster["spec"]["storage"]["maxSize"] = json!("100Gi");
    let server = with_secret(cluster);
    for (grown, expected) in [("9Gi", "10Gi"), ("23040Mi", "23040Mi"), ("1Ti", "100Gi")] {
        let pvc = json!({"metadata": {"name": "db-2"}, "spec": {"resources": {"requests": {"storage": grown}}}});
        server.with_state(|state| state.objects.insert(format!("{PVCS}/db-2"), pvc));
        let spec = &manifest(&server, "restore new --from db").await["spec"];
        assert_eq!(spec["storage"]["size"], expected);
    }
    server.with_state(|state| state.forbidden.push(PVCS));
    let (printed, _) = run(&server, "restore new --from db --apply").await.unwrap();
    assert!(
        printed.contains("storage.size is too small if"),
        "{printed}"
    );
}
