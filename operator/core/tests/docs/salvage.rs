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
        for name in ["changes", "pvc-deleted-at", "node-phase"] {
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
