//! Checks what a report contains, and that it contains no secrets.

use std::io::Read;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use serde_json::{Value, json};
use zip::ZipArchive;

use crate::fixtures::healthy;
use crate::server::Server;
use crate::verbs::run;

/// Planted wherever a value must not reach the report.
const SECRET: &str = "hunter2";

fn populated_server() -> Server {
    let mut cluster = healthy();
    cluster["metadata"]["annotations"] = json!({
        "team": SECRET,
        "kubectl.kubernetes.io/last-applied-configuration": SECRET,
    });
    cluster["spec"]["podMetadata"] = json!({"annotations": {"vault": SECRET}});
    let server = Server::with(&[cluster]);
    let container = |name: &str| json!([{"name": name, "restartCount": 1, "ready": true, "image": "x", "imageID": "x"}]);
    let pod = |name: &str, namespace: &str, container_name: &str| {
        json!({"apiVersion": "v1", "kind": "Pod",
            "metadata": {"name": name, "namespace": namespace, "uid": name,
                "annotations": {"x": SECRET}, "managedFields": []},
            "spec": {"nodeName": "host-1", "containers": [{"name": container_name,
                "args": ["--password", SECRET],
                "env": [{"name": "STANDBY_NAME", "value": name}, {"name": "X", "value": SECRET}]}]},
            "status": {"containerStatuses": container(container_name)}})
    };
    server.with_state(|state| {
        let mut put = |path: &str, object: Value| {
            state.objects.insert(path.into(), object);
        };
        put(
            "/apis/standby.dev/v1alpha1/namespaces/shop/standbyviews/db",
            json!({"kind": "StandbyView", "metadata": {"name": "db"}, "spec": {"epoch": 7}}),
        );
        put(
            "/api/v1/namespaces/shop/pods/db-1",
            pod("db-1", "shop", "node"),
        );
        put(
            "/api/v1/namespaces/standby-system/pods/standby-x",
            pod("standby-x", "standby-system", "operator"),
        );
        put(
            "/api/v1/namespaces/shop/secrets/db-ca",
            json!({"kind": "Secret", "metadata": {"name": "db-ca"}, "data": {"tls.key": SECRET}}),
        );
        let event = |about: &str, message: &str| {
            json!({"kind": "Event", "metadata": {}, "type": "Warning", "reason": "Failover",
                "lastTimestamp": "2026-11-21T09:30:00Z", "message": message,
                "involvedObject": {"kind": "StandbyCluster", "name": about}})
        };
        put(
            "/api/v1/namespaces/shop/events/1",
            event("db", "db-2 took over"),
        );
        put(
            "/api/v1/namespaces/shop/events/2",
            event("dbx", "of another cluster"),
        );
        put(
            "/api/v1/nodes/host-1",
            json!({"metadata": {"name": "host-1", "annotations": {"x": SECRET},
                "labels": {"topology.kubernetes.io/zone": "zone-a"}},
                "spec": {"unschedulable": true}, "status": {"conditions": []}}),
        );
        put("/version", json!({"gitVersion": "v1.34.1"}));
        for (namespace, name) in [("shop", "db-1"), ("standby-system", "standby-x")] {
            let path = format!("/api/v1/namespaces/{namespace}/pods/{name}/log");
            let log = format!("a line\nAuthorization: Bearer {SECRET}{SECRET}\n");
            state.texts.insert(path, log);
        }
    });
    server
}

/// The files of an archive, without the top-level directory.
fn unpacked(path: &Path) -> Vec<(String, String)> {
    let file = std::fs::File::open(path).expect("the archive");
    let mut archive = ZipArchive::new(file).expect("a zip archive");
    (0..archive.len())
        .map(|index| {
            let mut file = archive.by_index(index).expect("a file");
            let name = file.name().expect("a name").into_owned();
            let name = name.split_once('/').expect("a directory").1.to_owned();
            let mut content = String::new();
            file.read_to_string(&mut content).expect("text");
            (name, content)
        })
        .collect()
}

fn content<'a>(files: &'a [(String, String)], name: &str) -> &'a str {
    let file = files.iter().find(|(file, _)| file == name);
    &file
        .unwrap_or_else(|| panic!("{name} is missing from {:?}", names(files)))
        .1
}

fn names(files: &[(String, String)]) -> Vec<&str> {
    files.iter().map(|(name, _)| name.as_str()).collect()
}

async fn collect_report(server: &Server) -> Vec<(String, String)> {
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("report.zip");
    let line = format!("report db --file {}", path.display());
    let (printed, code) = run(server, &line).await.expect("the command succeeds");
    assert_eq!(code, 0, "{printed}");
    let mode = std::fs::metadata(&path)
        .expect("the file")
        .permissions()
        .mode();
    assert_eq!(mode & 0o777, 0o600);
    unpacked(&path)
}

#[tokio::test]
async fn report_contains_objects_events_and_logs() {
    let files = collect_report(&populated_server()).await;
    for name in [
        "MANIFEST.txt",
        "manifest.json",
        "status.txt",
        "plan.txt",
        "why.txt",
        "cluster.yaml",
        "view.yaml",
        "pods.yaml",
        "claims.yaml",
        "services.yaml",
        "endpointslices.yaml",
        "events.txt",
        "events.yaml",
        "hosts.yaml",
        "versions.yaml",
        "operator/pods.yaml",
        "operator/standby-system-deployment.yaml",
        "logs/nodes/db-1.node.log",
        "logs/nodes/db-1.node.previous.log",
        "logs/operator/standby-x.operator.log",
    ] {
        content(&files, name);
    }
    assert!(content(&files, "events.txt").contains("db-2 took over"));
    assert!(!content(&files, "events.txt").contains("another cluster"));
    assert!(content(&files, "hosts.yaml").contains("zone-a"));
    assert!(content(&files, "pods.yaml").contains("STANDBY_NAME"));
    assert!(content(&files, "logs/nodes/db-1.node.log").starts_with("a line\n"));
}

#[tokio::test]
async fn report_neither_contains_nor_requests_secrets() {
    let server = populated_server();
    for (name, text) in collect_report(&server).await {
        assert!(!text.contains(SECRET), "{name} contains a secret: {text}");
    }
    let calls = server.with_state(|state| state.calls.clone());
    for call in calls {
        let secret = call.path.contains("/secrets") || call.path.contains("/configmaps");
        assert!(!secret, "{} was requested", call.path);
    }
}

#[tokio::test]
async fn manifest_lists_every_file_and_omission() {
    let server = populated_server();
    server.with_state(|state| state.forbidden = vec!["/api/v1/nodes"]);
    let files = collect_report(&server).await;
    let manifest: Value = serde_json::from_str(content(&files, "manifest.json")).expect("JSON");
    let listed: Vec<&str> = manifest["files"]
        .as_array()
        .expect("files")
        .iter()
        .map(|file| file["file"].as_str().expect("a name"))
        .collect();
    let archived: Vec<&str> = names(&files).into_iter().skip(2).collect();
    assert_eq!(listed, archived);
    let left = manifest["leftOut"].to_string();
    assert!(left.contains("Secrets"), "{left}");
    assert!(left.contains("not allowed to list nodes"), "{left}");
    assert!(!left.contains("list nodes in namespace"), "{left}");
    assert!(content(&files, "MANIFEST.txt").contains("not allowed to list nodes"));
}

#[tokio::test]
async fn existing_file_is_not_overwritten() {
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("report.zip");
    std::fs::write(&path, "mine").expect("written");
    let line = format!("report db --file {}", path.display());
    let error = run(&populated_server(), &line)
        .await
        .expect_err("the command fails");
    assert_eq!(error.exit_code(), 1);
    assert_eq!(
        std::fs::read_to_string(&path).expect("the file still exists"),
        "mine"
    );
}
