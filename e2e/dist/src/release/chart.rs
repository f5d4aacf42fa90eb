//! The charts' packages and `install.yaml`. The operator's defaults name the release's images.

use std::path::{Path, PathBuf};

use serde_json::{Value, json};
use tokio::process::Command;

use super::{Options, VERSION, write_file};
use crate::binaries::{Binaries, NODE, OPERATOR};
use crate::{OPERATOR_NAMESPACE, RELEASE};
use standby_e2e_base::error::{Error, Result, ensure};
use standby_e2e_base::limits::COMMAND_TIMEOUT;
use standby_e2e_base::{command, paths};

/// `install.yaml` must apply to the oldest supported Kubernetes.
const OLDEST_KUBERNETES: &str = "--kube-version=1.30.0";
/// Selects what a Kubernetes with `MutatingAdmissionPolicy` gets in addition.
const SIDECAR_POLICIES: [&str; 3] = [
    "--kube-version=1.36.1",
    "--show-only=templates/relaysidecar.yaml",
    "--show-only=templates/relaysidecarchecks.yaml",
];

/// Writes the packages of both charts, `install.yaml` and `relay-sidecar.yaml`.
pub(super) async fn write(
    options: &Options,
    platforms: &[Binaries],
    helm: &Path,
) -> Result<Vec<PathBuf>> {
    let scratch = tempfile::tempdir().map_err(Error::file("create", std::env::temp_dir()))?;
    let run = async |arguments: &[&str]| {
        let mut command = Command::new(helm);
        // Neither read nor modify the user's own Helm configuration.
        let homes = ["HELM_CACHE_HOME", "HELM_CONFIG_HOME", "HELM_DATA_HOME"];
        command
            .args(arguments)
            .envs(homes.map(|name| (name, scratch.path())));
        command::output(command, COMMAND_TIMEOUT).await
    };
    let copy = scratch.path().join("standby");
    command::run("cp", &[Path::new("-R"), &paths::chart(), &copy]).await?;
    let values = copy.join("values.yaml");
    let text = std::fs::read_to_string(&values).map_err(Error::file("read", &values))?;
    write_file(values, release_values(&text, options)?)?;
    let metadata = copy.join("Chart.yaml");
    let text = std::fs::read_to_string(&metadata).map_err(Error::file("read", &metadata))?;
    write_file(metadata, release_metadata(&text, options, platforms)?)?;

    let version = format!("--version={VERSION}");
    let app_version = format!("--app-version={VERSION}");
    let destination = format!("--destination={}", options.out.display());
    let copy = copy.to_string_lossy();
    run(&["package", &copy, &version, &app_version, &destination]).await?;
    let cluster_chart = paths::cluster_chart();
    let cluster_chart = cluster_chart.to_string_lossy();
    run(&[
        "package",
        &cluster_chart,
        &version,
        &app_version,
        &destination,
    ])
    .await?;
    let cluster_package = options.out.join(format!("standby-cluster-{VERSION}.tgz"));

    let package = options.out.join(format!("standby-{VERSION}.tgz"));
    let absolute = std::path::absolute(&package).map_err(Error::file("find", &package))?;
    let namespace = format!("--namespace={OPERATOR_NAMESPACE}");
    let chart = absolute.to_string_lossy();
    let template = ["template", RELEASE, &chart, &namespace];
    let objects = run(&[&template[..], &[OLDEST_KUBERNETES]].concat()).await?;
    let manifest = write_file(options.out.join("install.yaml"), install_manifest(&objects))?;
    let policies = run(&[&template[..], &SIDECAR_POLICIES].concat()).await?;
    let policies = format!(
        "# Standby {VERSION}. On Kubernetes 1.36 or later, apply this after install.yaml.\n{}",
        managed_by_kubectl(&policies)
    );
    let policies = write_file(options.out.join("relay-sidecar.yaml"), policies)?;
    Ok(vec![package, cluster_package, manifest, policies])
}

/// Sets the release's defaults in `values.yaml`. It edits lines in order to keep the comments.
pub(super) fn release_values(values: &str, options: &Options) -> Result<String> {
    let mut changes = vec![
        ("repository", OPERATOR, options.image(OPERATOR)),
        ("repository", NODE, options.image(NODE)),
    ];
    if let Some(repository) = &options.repository {
        let url = format!("{repository}/blob/v{VERSION}/docs/runbook.md");
        changes.push(("runbookUrl", "docs/runbook.md", url));
    }
    let mut values = values.to_owned();
    for (key, old, new) in changes {
        let line = format!(" {key}: {old}\n");
        ensure(values.matches(&line).count() == 1, || {
            format!("the chart's values.yaml must have one line {line:?}")
        })?;
        values = values.replace(&line, &format!(" {key}: {new}\n"));
    }
    Ok(values)
}

/// Adds the release's images and links to `Chart.yaml`. Artifact Hub would not find the node's
/// image, because no rendered pod runs it.
pub(super) fn release_metadata(
    chart: &str,
    options: &Options,
    platforms: &[Binaries],
) -> Result<String> {
    let mut chart: Value = serde_yaml::from_str(chart)?;
    // Without a registry, the names would mean other people's images on Docker Hub.
    if options.registry.is_some() {
        let platform = |binaries: &Binaries| format!("linux/{}", binaries.architecture);
        let platforms: Vec<String> = platforms.iter().map(platform).collect();
        let images = [OPERATOR, NODE].map(|name| {
            let image = format!("{}:{VERSION}", options.image(name));
            json!({"name": name, "image": image, "platforms": platforms})
        });
        chart["annotations"]["artifacthub.io/images"] = json!(serde_yaml::to_string(&images)?);
    }
    if let Some(repository) = &options.repository {
        let files = format!("{repository}/blob/v{VERSION}");
        let links = json!([
            {"name": "Manual", "url": format!("{files}/docs/README.md")},
            {"name": "Changelog", "url": format!("{files}/CHANGELOG.md")},
            {"name": "support", "url": format!("{repository}/issues")},
        ]);
        chart["annotations"]["artifacthub.io/links"] = json!(serde_yaml::to_string(&links)?);
        chart["home"] = json!(repository);
        chart["sources"] = json!([repository]);
    }
    Ok(serde_yaml::to_string(&chart)?)
}

fn managed_by_kubectl(objects: &str) -> String {
    let managed_by = "app.kubernetes.io/managed-by: ";
    objects.replace(
        &format!("{managed_by}Helm"),
        &format!("{managed_by}kubectl"),
    )
}

fn install_manifest(objects: &str) -> String {
    let objects = managed_by_kubectl(objects);
    format!(
        "# Standby {VERSION}. Install or upgrade it with `kubectl apply -f install.yaml`.\n\
         # `kubectl delete -f install.yaml` also deletes the CRDs, and so every cluster.\n\
         apiVersion: v1\nkind: Namespace\nmetadata:\n  name: {OPERATOR_NAMESPACE}\n{objects}"
    )
}
