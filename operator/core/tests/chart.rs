//! Lints and renders the Helm chart, and checks that its schema rejects invalid values.
//!
//! These tests need `helm` and fail without it. They use `STANDBY_HELM` if it is set, and otherwise
//! search `PATH` and the cache of `cargo xtask`.

mod alerts;
mod cluster;
mod released;

use std::env;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use crate::support::assert_snapshot;

/// The files in `charts/standby/tests/values`.
const VALUES_FILES: [&str; 3] = ["default", "full", "minimal"];

fn find_helm() -> PathBuf {
    if let Some(helm) = env::var_os("STANDBY_HELM") {
        return helm.into();
    }
    find_program("helm", cached_helm_directories()).expect(
        "helm not found: run `cargo xtask test`, which builds it, or install helm on PATH, \
         or set STANDBY_HELM to its path",
    )
}

/// Searches `PATH`, and then the `cached` directories.
fn find_program(name: &str, cached: Vec<PathBuf>) -> Option<PathBuf> {
    let path = env::var_os("PATH").unwrap_or_default();
    env::split_paths(&path)
        .chain(cached)
        .map(|directory| directory.join(name))
        .find(|file| file.is_file())
}

/// The directories in which `cargo xtask` has built helm.
fn cached_helm_directories() -> Vec<PathBuf> {
    let cache = env::var_os("XDG_CACHE_HOME")
        .map(PathBuf::from)
        .or_else(|| env::var_os("HOME").map(|home| Path::new(&home).join(".cache")));
    let entries = cache.and_then(|cache| std::fs::read_dir(cache.join("standby/bin")).ok());
    entries
        .into_iter()
        .flatten()
        .flatten()
        .filter(|entry| entry.file_name().to_string_lossy().starts_with("helm-"))
        .map(|entry| entry.path())
        .collect()
}

/// Runs helm in the chart's directory. A temporary home isolates it from the user's configuration
/// and from other runs.
fn helm(arguments: &[&str]) -> Output {
    let binary = find_helm();
    let home = tempfile::tempdir().expect("create a helm home");
    Command::new(&binary)
        .args(arguments)
        .current_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("../../charts/standby"))
        .env("HELM_CACHE_HOME", home.path().join("cache"))
        .env("HELM_CONFIG_HOME", home.path().join("config"))
        .env("HELM_DATA_HOME", home.path().join("data"))
        .output()
        .unwrap_or_else(|error| panic!("cannot run {}: {error}", binary.display()))
}

fn printed(output: &Output) -> String {
    let all = [output.stdout.as_slice(), output.stderr.as_slice()].concat();
    String::from_utf8(all).expect("helm prints UTF-8")
}

fn render(values: &str, extra_arguments: &[&str]) -> String {
    let values = format!("--values=tests/values/{values}.yaml");
    let arguments = [
        "template",
        "standby",
        ".",
        "--namespace=standby-system",
        "--kube-version=1.30.0",
        &values,
    ];
    let output = helm(&[&arguments, extra_arguments].concat());
    assert!(output.status.success(), "{}", printed(&output));
    String::from_utf8(output.stdout).expect("helm prints UTF-8")
}

#[test]
#[ignore = "needs Helm"]
fn chart_passes_helm_lint() {
    for values in VALUES_FILES {
        let file = format!("tests/values/{values}.yaml");
        let output = helm(&["lint", ".", "--strict", "--values", &file]);
        assert!(output.status.success(), "{}", printed(&output));
    }
}

#[test]
#[ignore = "needs Helm"]
fn rendered_manifests_match_the_snapshots() {
    for values in VALUES_FILES {
        // The API crate's tests cover the CRDs.
        let yaml = render(values, &["--set", "crds.install=false"]);
        // Helm versions differ in the blank lines between documents.
        let lines: Vec<&str> = yaml.lines().filter(|line| !line.is_empty()).collect();
        assert_snapshot("chart", values, &lines.join("\n"));
    }
}

#[test]
#[ignore = "needs Helm"]
fn crds_are_installed_and_kept_by_default() {
    let default = render("default", &[]);
    for name in ["standbyclusters.standby.dev", "standbyviews.standby.dev"] {
        let kept = format!("  annotations:\n    helm.sh/resource-policy: keep\n  name: {name}\n");
        assert!(default.contains(&kept), "uninstalling would delete {name}");
    }
    let unkept = render("default", &["--set", "crds.keep=false"]);
    assert!(!unkept.contains("helm.sh/resource-policy"));
    assert_eq!(unkept.matches("kind: CustomResourceDefinition").count(), 2);
    assert!(!render("minimal", &[]).contains("CustomResourceDefinition"));
}

#[test]
#[ignore = "needs Helm"]
fn admission_policies_are_kept_and_skipped_only_for_an_installer_without_cluster_rights() {
    let kept = |values: &str, arguments: &[&str]| {
        let manifests = render(
            values,
            &[arguments, &["--set=relaySidecar.enabled=false"]].concat(),
        );
        let documents = manifests.split("\n---\n");
        let policies =
            documents.filter(|document| document.contains("\nkind: ValidatingAdmissionPolicy"));
        let is_kept = |document: &str| document.contains("helm.sh/resource-policy: keep");
        policies.map(is_kept).collect::<Vec<_>>()
    };
    assert_eq!(kept("default", &[]), [true; 10]);
    assert_eq!(
        kept("default", &["--set=admissionPolicies=false"]),
        [true; 0]
    );
    assert_eq!(kept("minimal", &[]), [true; 0]);
    assert_eq!(
        kept("minimal", &["--set=admissionPolicies=true"]),
        [true; 10]
    );
}

#[test]
#[ignore = "needs Helm"]
fn sidecars_are_injected_only_where_kubernetes_can_do_it() {
    let policy = |version: &str, more: &[&str]| {
        let api = format!(
            "--api-versions=admissionregistration.k8s.io/{version}/MutatingAdmissionPolicy"
        );
        let rendered = render("default", &[&[api.as_str()], more].concat());
        rendered.contains(&format!("/{version}\nkind: MutatingAdmissionPolicy\n"))
    };
    assert!(policy("v1", &[]) && policy("v1beta1", &[]));
    assert!(!policy("v1alpha1", &[]));
    assert!(!policy("v1", &["--set=relaySidecar.enabled=false"]));
    assert!(!policy("v1", &["--set=admissionPolicies=false"]));

    assert!(!render("default", &[]).contains("kind: MutatingAdmissionPolicy\n"));
    for (version, injects) in [("1.35.9", false), ("1.36.0", false), ("1.36.0-gke.1", true)] {
        let offline = render("default", &["--kube-version", version]);
        assert_eq!(
            offline.contains("/v1\nkind: MutatingAdmissionPolicy\n"),
            injects
        );
        assert!(offline.contains("validationActions: [Warn]"));
    }
}

#[test]
#[ignore = "needs Helm"]
fn namespaced_operator_can_only_remove_finalizers_cluster_wide() {
    let manifests = render("full", &["--set", "crds.install=false"]);
    let roles: Vec<&str> = manifests
        .split("\n---\n")
        .filter(|text| text.contains("\nkind: ClusterRole\n") && !text.contains("aggregate-to"))
        .collect();
    assert_eq!(roles.len(), 1);
    for permission in [
        "secrets",
        "pods",
        "volumeclaims",
        "create",
        "update",
        "delete",
    ] {
        let granted = roles[0].lines().any(|line| {
            let line = line.trim_start();
            !line.starts_with('#') && line.contains(permission)
        });
        assert!(!granted, "{permission} is granted cluster-wide");
    }
    // Deleting a namespace deletes the operator's Role in it. Without this rule the finalizers
    // would then block the deletion forever.
    let rule = "resources: [standbyclusters, standbyviews]\n  verbs: [get, patch]\n";
    assert!(roles[0].contains(rule), "{}", roles[0]);
}

#[test]
#[ignore = "needs Helm"]
fn the_permission_to_patch_everywhere_comes_only_with_its_policy() {
    for (value, is_granted) in [
        ("admissionPolicies=auto", true),
        ("admissionPolicies=false", false),
        ("rbac.create=false", false),
        ("watchNamespaces=null", false),
    ] {
        let manifests = render("full", &["--set", value]);
        let rule = "resources: [standbyclusters, standbyviews]\n  verbs: [get, patch]\n";
        assert_eq!(manifests.contains(rule), is_granted, "{value}");
        let documents = manifests.split("\n---\n");
        let policy = Vec::from_iter(documents.filter(|text| text.contains("-confine-operator\n")));
        assert_eq!(policy.len(), if is_granted { 2 } else { 0 }, "{value}");
        assert!(!policy.concat().contains("resource-policy: keep"));
    }
}

/// `helm upgrade --reuse-values` renders the chart without the defaults of new values.
#[test]
#[ignore = "needs Helm"]
fn values_of_the_first_release_suffice() {
    let absent = "flowSchema=null,requireTwoHosts=null,networkPolicy.egress=null,\
                  nodeRequests=null,clusterDomain=null,admissionPolicies=null,rollout=null,\
                  metrics.etcdMixin=null,metrics.prometheusRule=null,metrics.dashboard=null";
    assert_eq!(
        render("default", &["--set", absent]),
        render("default", &[])
    );
}

#[test]
#[ignore = "needs Helm"]
fn the_node_images_architecture_reaches_the_operator() {
    let rendered = render("default", &["--set", "nodeImage.architecture=arm64"]);
    let variable = "name: STANDBY_NODE_ARCHITECTURE\n              value: arm64\n";
    assert!(rendered.contains(variable), "{rendered}");
}

#[test]
#[ignore = "needs Helm"]
fn invalid_values_are_rejected_by_name() {
    for (value, name) in [
        ("replicaCount=0", "/replicaCount"),
        ("replicaCuont=2", "replicaCuont"),
        ("nodeRequests.memory=1GB", "/nodeRequests/memory"),
        ("clusterDomain=my_domain", "/clusterDomain"),
        ("admissionPolicies=never", "/admissionPolicies"),
        ("rollout.maxConcurrent=-1", "/rollout/maxConcurrent"),
        ("rollout.soak=-5m", "/rollout/soak"),
        ("serviceDelaySeconds=16", "/serviceDelaySeconds"),
        ("logFormat=xml", "/logFormat"),
        ("image.pullPolicy=Sometimes", "/image/pullPolicy"),
        ("watchNamespaces={Shop}", "/watchNamespaces/0"),
        ("fullnameOverride=My_Standby", "/fullnameOverride"),
        ("fullnameOverride=7up", "/fullnameOverride"),
        (
            "metrics.service=false,metrics.serviceMonitor.enabled=true",
            "Set metrics.service=true",
        ),
        (
            "metrics.prometheusRule.enabled=true,metrics.prometheusRule.disabled={Down}",
            "there is no alert \"Down\"",
        ),
        (
            "metrics.prometheusRule.runbookUrl=a#b",
            "/metrics/prometheusRule/runbookUrl",
        ),
        (
            "networkPolicy.egress.apiServerPorts={70000}",
            "/networkPolicy/egress/apiServerPorts/0",
        ),
    ] {
        let output = helm(&["template", "standby", ".", "--set", value]);
        assert!(!output.status.success(), "{value} was accepted");
        let message = printed(&output);
        assert!(message.contains(name), "{value}: {message}");
    }
}

/// An API server logs an error every second for a policy whose parameter's CRD is gone.
#[test]
#[ignore = "needs Helm"]
fn the_manuals_uninstall_deletes_the_policies_before_the_crds() {
    let commands = crate::support::manual_sections(&["Uninstall"]);
    let label = "app.kubernetes.io/instance=standby";
    let policies =
        format!("delete validatingadmissionpolicybindings,validatingadmissionpolicies -l {label}");
    assert!(commands.find(&policies).unwrap() < commands.find("delete crd").unwrap());
    let manifests = render("default", &[]);
    let kept = manifests
        .split("\n---\n")
        .filter(|object| object.contains("resource-policy: keep"));
    for object in kept.filter(|object| !object.contains("kind: CustomResourceDefinition")) {
        assert!(
            object.contains("\nkind: ValidatingAdmissionPolicy"),
            "{object}"
        );
        assert!(object.contains(&label.replace('=', ": ")), "{object}");
    }
}
