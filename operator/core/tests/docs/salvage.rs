//! Runs `docs/scripts/salvage.sh` against a mock of kubectl. The e2e test `only_copy_repaired` runs it
//! on Kubernetes.

use std::process::Command;

use serde_json::{Value, json};
use tempfile::TempDir;

const SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/scripts/salvage.sh");
const KUBECTL: &str = include_str!("kubectl.sh");

/// The directory that holds the state of the mock.
struct Cluster(TempDir);

impl Cluster {
    /// A hibernated cluster, on which a salvage succeeds.
    fn new() -> Self {
        let cluster = Self(tempfile::tempdir().expect("create a directory"));
        for name in ["changes", "pvc-deleted-at", "node-phase", "group"] {
            cluster.set(name, "");
        }
        cluster.set("hibernated", "true");
        cluster.set("images", "eu=node:group\n=node:own\n");
        cluster.set("component", "salvage");
        cluster.set("phases", "Pending\nRunning\nRunning\nSucceeded\n");
        cluster
    }

    /// A cluster with the pod of an interrupted run, which goes through these phases.
    fn interrupted(phases: &str) -> Self {
        let cluster = Self::new();
        cluster.set("pod", "earlier");
        cluster.set("pod-phases", phases);
        cluster
    }

    fn set(&self, name: &str, value: &str) {
        std::fs::write(self.0.path().join(name), value).expect("write the file");
    }

    fn get(&self, name: &str) -> String {
        std::fs::read_to_string(self.0.path().join(name)).expect("read the file")
    }

    fn created_pod(&self) -> Value {
        serde_yaml::from_str(&self.get("manifest")).expect("valid YAML")
    }

    /// Runs the script, checks its exit code, and returns all that it printed.
    #[track_caller]
    fn run(&self, arguments: &str, expected_code: i32) -> String {
        let output = Command::new("sh")
            .args(["-c", &format!("{KUBECTL}\n. \"$0\""), SCRIPT])
            .args(arguments.split_whitespace())
            .current_dir(&self.0)
            .output()
            .expect("run sh");
        let printed = String::from_utf8([output.stdout, output.stderr].concat()).expect("UTF-8");
        assert_eq!(output.status.code(), Some(expected_code), "{printed}");
        printed
    }

    #[track_caller]
    fn assert_fails(&self, arguments: &str, message: &str) {
        let printed = self.run(arguments, 1);
        assert!(printed.contains(message), "{printed}");
    }
}

#[test]
fn the_pod_gets_the_clusters_image_and_the_volume_id_from_the_view() {
    let cluster = Cluster::new();
    let printed = cluster.run("db-1", 0);
    assert!(printed.contains("report of the new pod"), "{printed}");
    assert_eq!(cluster.get("changes"), "create\ndelete\n");
    let spec = &cluster.created_pod()["spec"];
    assert_eq!(
        spec["imagePullSecrets"],
        json!([{"name": "registry"}, {"name": "mirror"}])
    );
    assert_eq!(spec["containers"][0]["image"], "node:own");
    assert_eq!(
        spec["containers"][0]["args"],
        json!(["repair", "--data-dir=/data", "--name=db-1", "--volume=bbbb"])
    );
}

#[test]
fn the_pod_gets_the_nodes_user_and_resources() {
    let cluster = Cluster::new();
    let created = || {
        cluster.run("db-1", 0);
        let spec = &cluster.created_pod()["spec"];
        let container = &spec["containers"][0];
        [
            &spec["securityContext"],
            &container["securityContext"],
            &container["resources"],
        ]
        .map(Value::clone)
    };
    let pod_security = |user: u32, group: u32| {
        json!({
            "runAsNonRoot": true, "runAsUser": user, "runAsGroup": group, "fsGroup": group,
            "fsGroupChangePolicy": "OnRootMismatch", "seccompProfile": {"type": "RuntimeDefault"},
        })
    };
    let security = json!({"allowPrivilegeEscalation": false, "capabilities": {"drop": ["ALL"]}});
    let requests = json!({"requests": {"cpu": "100m", "memory": "128Mi"}});
    assert_eq!(
        created(),
        [pod_security(65532, 65532), security.clone(), requests]
    );

    cluster.set(
        "spec-pod-security",
        r#"{"fsGroup":1000,"runAsGroup":1000,"runAsUser":1000}"#,
    );
    cluster.set(
        "spec-security",
        r#"{"capabilities":{"add":["CHOWN"]},"runAsUser":7}"#,
    );
    let limits = json!({"limits": {"cpu": 2, "memory": "1Gi"}});
    cluster.set("spec-resources", &limits.to_string());
    let merged = json!({
        "allowPrivilegeEscalation": false, "capabilities": {"add": ["CHOWN"], "drop": ["ALL"]},
        "runAsUser": 7,
    });
    let of_cluster = [pod_security(1000, 1000), merged, limits];
    assert_eq!(created(), of_cluster);

    // A replica group inherits each field, unless it has its own.
    cluster.set("group", "eu");
    assert_eq!(created(), of_cluster);
    let limits = json!({"limits": {"memory": "2Gi"}});
    cluster.set("eu-resources", &limits.to_string());
    cluster.set("eu-pod-security", r#"{"runAsUser":2000}"#);
    assert_eq!(created(), [pod_security(2000, 65532), security, limits]);
}

#[test]
fn only_the_default_requests_yield_to_a_limit_range() {
    let cluster = Cluster::new();
    cluster.set("limit-range", "");
    cluster.run("db-1", 0);
    let container = &cluster.created_pod()["spec"]["containers"][0];
    assert_eq!(container["resources"], json!({}));
    cluster.set("spec-resources", r#"{"requests":{"cpu":"1"}}"#);
    cluster.assert_fails("db-1", "cannot create the pod");
}

#[test]
fn flags_reach_kubectl_and_the_pod() {
    let cluster = Cluster::new();
    let flags = "--accept-auth-off --accept-data-loss --image=node:new -n shop --context east";
    cluster.run(&format!("db-1 {flags}"), 0);
    let container = &cluster.created_pod()["spec"]["containers"][0];
    assert_eq!(container["image"], "node:new");
    assert_eq!(
        container["args"].as_array().unwrap()[4..],
        ["--accept-data-loss", "--accept-auth-off"]
    );
    let global_flags = cluster.get("global-flags");
    assert!(global_flags.contains("--context=east\n--namespace=shop\n"));
}

#[test]
fn a_dry_run_prints_the_pod_and_changes_nothing() {
    let cluster = Cluster::new();
    cluster.set("hibernated", "");
    let pod: Value = serde_yaml::from_str(&cluster.run("db-1 --dry-run", 0)).unwrap();
    assert_eq!(pod["metadata"]["name"], "db-1-salvage");
    assert_eq!(cluster.get("changes"), "");
}

#[test]
fn invalid_arguments_are_refused() {
    let cluster = Cluster::new();
    for arguments in [
        "",
        "db-1 db-2",
        "pod/db-1",
        "db-1 --force",
        "db-1 --image",
        "db-1 -n --dry-run",
        "db-1 --timeout 5m",
        "db-1 --accept-auth-off",
    ] {
        let printed = cluster.run(arguments, 2);
        assert!(printed.contains("--help"), "{arguments}: {printed}");
    }
    assert_eq!(cluster.get("changes"), "");
}

#[test]
fn nothing_changes_unless_the_volume_is_free_and_known() {
    for (file, value, message) in [
        ("unreachable", "", "cannot read pvc/db-1"),
        ("hibernated", "", "is not hibernated"),
        ("node-phase", "Running", "the pod db-1 still exists"),
        ("pvc-deleted-at", "2026-12-01T09:30:00Z", "is being deleted"),
        ("images", "", "pass --image"),
    ] {
        let cluster = Cluster::new();
        cluster.set(file, value);
        cluster.assert_fails("db-1 --timeout 1", message);
        assert_eq!(cluster.get("changes"), "", "{file}");
    }
    Cluster::new().assert_fails("db-2", "there is no PVC db-2");
}

#[test]
fn a_refused_salvage_prints_its_report_and_fails() {
    let cluster = Cluster::new();
    cluster.set("phases", "Failed\n");
    cluster.assert_fails("db-1", "report of the new pod");
    assert_eq!(cluster.get("changes"), "create\ndelete\n");
}

#[test]
fn a_timeout_leaves_the_pod_alone() {
    for (phase, message) in [("Pending", "has not started"), ("Running", "still running")] {
        let cluster = Cluster::new();
        cluster.set("phases", phase);
        cluster.assert_fails("db-1 --timeout 1", message);
        assert_eq!(cluster.get("changes"), "create\n");
    }
}

#[test]
fn a_rerun_lets_an_earlier_salvage_finish() {
    let cluster = Cluster::interrupted("Running\n");
    cluster.assert_fails("db-1 --timeout 1", "still running");
    assert_eq!(cluster.get("changes"), "");

    cluster.set("pod-phases", "Running\nSucceeded\n");
    let printed = cluster.run("db-1", 0);
    assert!(printed.starts_with("report of the earlier pod\nreport of the new pod\n"));
    assert_eq!(cluster.get("changes"), "delete\ncreate\ndelete\n");
}

#[test]
fn a_rerun_replaces_a_pod_that_has_not_started() {
    let cluster = Cluster::interrupted("Pending\n");
    cluster.run("db-1", 0);
    assert_eq!(cluster.get("changes"), "delete\ncreate\ndelete\n");
}

#[test]
fn another_pod_of_the_same_name_is_kept() {
    let cluster = Cluster::interrupted("Succeeded\n");
    cluster.set("component", "");
    cluster.assert_fails("db-1", "this script did not create it");
    assert_eq!(cluster.get("changes"), "");
}
