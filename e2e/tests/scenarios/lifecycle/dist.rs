//! Standby installs from the files of `cargo xtask dist` alone, outside the checkout, and fails
//! over: `install.yaml` with the images and the plugin, and then the chart package. The SBOMs
//! list what each binary is compiled from.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use serde_json::Value;
use standby_dist::release::{self, Options, VERSION};
use standby_e2e::cargo::{self, Profile};
use standby_e2e::database::NODE_CONTAINER;
use standby_e2e::error::{Error, Result, ensure};
use standby_e2e::limits::COMMAND_TIMEOUT;
use standby_e2e::operator::{self, OPERATOR_NAMESPACE, RELEASE};
use standby_e2e::progress::Progress;
use standby_e2e::{command, faults, images, paths};

use crate::runner::{OPERATORS, TestEnv};

/// The SBOM tool may have to be compiled, and the operator is installed three times.
pub const TIMEOUT: Duration = Duration::from_mins(16);
/// The images are loaded, so nothing is pulled.
const REGISTRY: &str = "localhost/release";

pub async fn run(env: &TestEnv) -> Result<()> {
    let out = tempfile::tempdir().map_err(Error::file("create", std::env::temp_dir()))?;
    let out = out.path();
    let options = Options {
        out: out.to_owned(),
        registry: Some(REGISTRY.to_owned()),
        repository: None,
        binaries: vec![Profile::Fast.binary("")],
    };
    let mut archives = release::run(&options, &Progress::new()).await?;
    shell(env, out, "sha256sum --check SHA256SUMS").await?;
    shell(env, out, "sh salvage.sh --help").await?;
    let only_in_second_file = "grep -qx 'kind: MutatingAdmissionPolicy' relay-sidecar.yaml\n\
                               ! grep -x 'kind: MutatingAdmissionPolicy' install.yaml";
    shell(env, out, only_in_second_file).await?;
    check_sboms(out).await?;
    archives.retain(|file| file.extension().is_some_and(|extension| extension == "tar"));
    env.cluster.load(&archives).await?;

    let api = &env.cluster.api;
    let uninstall = ["uninstall", RELEASE, "-n", OPERATOR_NAMESPACE];
    api.helm(&uninstall).await?;
    // Removes what Helm keeps: the CRDs and the namespace.
    let remove = "kubectl delete sbc --all\n\
                  kubectl delete pvc,secret -l standby.dev/cluster\n\
                  \"$KUBECTL\" delete --ignore-not-found -f install.yaml";
    shell(env, out, remove).await?;

    let outcome = Box::pin(install_and_fail_over(env, out)).await;
    if outcome.is_err() {
        eprintln!("{}", api.diagnostics(&env.namespace).await);
    }
    shell(env, out, remove).await?;
    let package = install_package(env, out).await;
    operator::deploy(&env.cluster, &paths::chart(), images::TAG, OPERATORS).await?;
    outcome.and(package)
}

/// Each SBOM has a checksum, and lists every crate of its binary with a license, but none that only
/// tests use.
async fn check_sboms(out: &Path) -> Result<()> {
    let checksums = std::fs::read_to_string(out.join("SHA256SUMS"))?;
    for (binary, package) in [
        ("standby-operator", "standby-operator"),
        ("standby-node", "standby-node"),
        ("kubectl-standby", "standby-kubectl"),
    ] {
        let name = format!("{binary}-{VERSION}-amd64.cdx.json");
        let sbom: Value = serde_json::from_slice(&std::fs::read(out.join(&name))?)?;
        let subject = &sbom["metadata"]["component"];
        ensure(
            checksums.contains(&name) && subject["name"] == binary,
            || format!("{name} has no checksum, or describes {subject}"),
        )?;
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        let components = sbom["components"].as_array().into_iter().flatten();
        let listed: BTreeSet<String> = components
            .filter(|component| component["licenses"].is_array())
            .map(|component| {
                format!(
                    "{} v{}",
                    text(&component["name"]),
                    text(&component["version"])
                )
            })
            .collect();
        let mut tree = cargo::command();
        tree.args(["tree", "--locked", "--edges=normal", "--prefix=none"])
            .args(["--package", package]);
        let tree = command::output(tree.into(), COMMAND_TIMEOUT).await?;
        // The first line is the package itself.
        for line in tree.lines().skip(1) {
            let used = line.split(" (").next().unwrap_or_default();
            ensure(listed.contains(used), || {
                format!("{name} lacks {used} or its license")
            })?;
        }
        ensure(
            !listed
                .iter()
                .any(|component| component.starts_with("insta v")),
            || format!("{name} lists a dependency of the tests"),
        )?;
    }
    Ok(())
}

/// Runs commands in `directory`. `kubectl` defaults to the test's namespace, and `$KUBECTL` to none.
async fn shell(env: &TestEnv, directory: &Path, commands: &str) -> Result<String> {
    let script = format!("cd '{}'\n{commands}", directory.display());
    env.cluster.api.shell(&env.namespace, &script).await
}

async fn install_and_fail_over(env: &TestEnv, out: &Path) -> Result<()> {
    shell(env, out, "\"$KUBECTL\" apply -f install.yaml").await?;
    expect_released_operator(env, out).await?;
    let mut fixture = env.fixture().await?;
    let pod = fixture.primary.spec.as_ref();
    let image = pod.and_then(|pod| pod.containers[0].image.clone());
    let released = format!("{REGISTRY}/standby-node:{VERSION}");
    ensure(image == Some(released), || {
        format!("the primary runs {image:?}")
    })?;

    fixture.mark_fault();
    faults::kill_container(&env.cluster, &fixture.primary, NODE_CONTAINER)?;
    fixture.wait_for_failover().await?;
    fixture.wait_for_writes("primary killed").await?;
    fixture.finish().await?;

    let plugin = format!(
        "tar xzf kubectl-standby-{VERSION}-linux-amd64.tar.gz\n\
         PATH=\"$PWD\" \"$KUBECTL\" standby status db -n {}",
        env.namespace
    );
    let status = shell(env, out, &plugin).await?;
    ensure(status.contains("db-3"), || {
        format!("the plugin printed: {status}")
    })
}

async fn install_package(env: &TestEnv, out: &Path) -> Result<()> {
    let package = out.join(format!("standby-{VERSION}.tgz"));
    let package = package.to_string_lossy();
    let metadata = env.cluster.api.helm(&["show", "chart", &package]).await?;
    ensure(
        metadata.contains(&format!("{REGISTRY}/standby-node:{VERSION}")),
        || format!("the annotations lack the node's image: {metadata}"),
    )?;
    let of_cluster = out.join(format!("standby-cluster-{VERSION}.tgz"));
    let dry_run = [
        "install",
        "db",
        &of_cluster.to_string_lossy(),
        "--dry-run=client",
    ];
    env.cluster.api.helm(&dry_run).await?;
    let install = ["install", RELEASE, &package, "--create-namespace"];
    // The API server validates these objects, and the operator must start with them.
    let optional = "--set=flowSchema.enabled=true,requireTwoHosts=true,\
                    networkPolicy.egress.enabled=true,metrics.dashboard.enabled=true";
    let arguments = [&install[..], &["-n", OPERATOR_NAMESPACE, optional]].concat();
    env.cluster.api.helm(&arguments).await?;
    expect_released_operator(env, out).await
}

async fn expect_released_operator(env: &TestEnv, out: &Path) -> Result<()> {
    let kubectl = format!("\"$KUBECTL\" -n {OPERATOR_NAMESPACE}");
    let commands = format!(
        "{kubectl} rollout status deployment/standby --timeout=2m\n\
         {kubectl} get deployment/standby -o wide"
    );
    let listed = shell(env, out, &commands).await?;
    let released = format!("{REGISTRY}/standby-operator:{VERSION}");
    ensure(listed.contains(&released), || {
        format!("the operator does not run {released}: {listed}")
    })
}
