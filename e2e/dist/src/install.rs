//! `cargo xtask install`: pushes the images, and installs the chart and the plugin. It runs the
//! user's `kubectl`, `helm` and `skopeo`, so that their credentials and credential helpers work.

mod plugin;

use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::builder::NonEmptyStringValueParser;
use standby_e2e_base::error::{Error, Result, ensure};
use standby_e2e_base::limits::COMMAND_TIMEOUT;
use standby_e2e_base::output::existing_file;
use standby_e2e_base::progress::Progress;
use standby_e2e_base::{command, paths};
use tokio::process::Command;

use crate::binaries::{self, NODE, OPERATOR, PLUGIN};
use crate::cargo::{self, Profile};
use crate::release::{VERSION, parse_registry, sha256};
use crate::{OPERATOR_NAMESPACE, RELEASE, images};

const PUSH_TIMEOUT: Duration = Duration::from_mins(15);
/// This machine's architecture, as Kubernetes spells it.
const THIS_ARCHITECTURE: &str = if cfg!(target_arch = "aarch64") {
    "arm64"
} else {
    "amd64"
};

/// The options of `cargo xtask install`.
#[derive(clap::Args, Debug)]
pub struct Options {
    /// The kubeconfig context to install in. There is no default.
    // To kubectl and Helm, an empty name means the current context.
    #[arg(long, value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    context: String,
    /// The registry and path to push the images to, such as registry.example.org/team.
    #[arg(long, value_parser = parse_registry)]
    registry: String,
    /// The same registry and path as the cluster's hosts name it, if that differs.
    #[arg(long, value_name = "REGISTRY", value_parser = parse_registry)]
    pull_registry: Option<String>,
    /// Push over plain HTTP, or without verifying the registry's certificate.
    #[arg(long)]
    insecure_registry: bool,
    /// The operator's namespace. It is created if necessary.
    #[arg(long, short, default_value = OPERATOR_NAMESPACE, value_parser = NonEmptyStringValueParser::new())]
    namespace: String,
    /// A file with Helm values. Values of an earlier installation are kept.
    #[arg(long, short = 'f', value_name = "FILE", value_parser = existing_file)]
    values: Vec<PathBuf>,
    /// A Helm value.
    #[arg(long, value_name = "KEY=VALUE")]
    set: Vec<String>,
    /// Use the static Linux standby-operator, standby-node and, if present, kubectl-standby in this
    /// directory instead of compiling them.
    #[arg(long, value_name = "DIR", value_parser = existing_file)]
    binaries: Option<PathBuf>,
    /// Compile without optimization, for trying Standby. The images are not for production or
    /// benchmarks.
    #[arg(long, conflicts_with = "binaries")]
    fast: bool,
    /// Where to install the kubectl plugin [default: ~/.cargo/bin]
    #[arg(long, value_name = "DIR")]
    plugin_dir: Option<PathBuf>,
    /// Do not compile or install the kubectl plugin.
    #[arg(long, conflicts_with = "plugin_dir")]
    no_plugin: bool,
    /// How long to wait for the operator to become ready.
    #[arg(long, value_name = "SECONDS", default_value_t = 300, value_parser = clap::value_parser!(u32).range(1..))]
    timeout: u32,
}

impl Options {
    async fn kubectl(&self, arguments: &[&str]) -> Result<String> {
        let mut command = Command::new("kubectl");
        command
            .arg(format!("--context={}", self.context))
            .arg(format!("--namespace={}", self.namespace))
            .args(arguments);
        command::output(command, COMMAND_TIMEOUT).await
    }

    async fn helm_upgrade(&self, arguments: &[String]) -> Result<String> {
        let mut command = Command::new("helm");
        command
            .args(["upgrade", RELEASE])
            .arg(paths::chart())
            .args([
                "--install",
                "--create-namespace",
                "--reset-then-reuse-values",
            ])
            .arg(format!("--kube-context={}", self.context))
            .arg(format!("--namespace={}", self.namespace))
            .arg(format!("--timeout={}s", self.timeout))
            .args(
                self.values
                    .iter()
                    .flat_map(|file| [Path::new("--values"), file]),
            )
            .args(self.set.iter().map(|value| format!("--set={value}")))
            .args(arguments)
            // It would override the context's server.
            .env_remove("HELM_KUBEAPISERVER");
        command::output(
            command,
            COMMAND_TIMEOUT + Duration::from_secs(self.timeout.into()),
        )
        .await
    }
}

/// Installs or upgrades Standby. The cluster is not changed before both images are pushed.
pub async fn run(options: &Options, progress: &Progress) -> Result<()> {
    let step = progress.step(&format!(
        "checking the context {} and the values",
        options.context
    ));
    let mut arguments = select_hosts(options).await?;
    let dry_run = [&arguments[..], &["--dry-run=client".to_owned()]].concat();
    options.helm_upgrade(&dry_run).await?;
    step.done();
    let profile = if options.fast {
        Profile::Demo
    } else {
        Profile::Release
    };
    if options.binaries.is_none() {
        check_registry(options, progress).await?;
        let mut names = vec![OPERATOR, NODE];
        names.extend((!options.no_plugin).then_some(PLUGIN));
        cargo::compile(profile, images::PACKAGES, &names, progress).await?;
    }
    let directory = options
        .binaries
        .clone()
        .unwrap_or_else(|| profile.binary(""));
    let registry = options.pull_registry.as_ref().unwrap_or(&options.registry);
    arguments.push("--wait".to_owned());
    for (name, key) in [(OPERATOR, "image"), (NODE, "nodeImage")] {
        let tag = push(options, &directory, name, progress).await?;
        arguments.push(format!(
            "--set-string={key}.repository={registry}/{name},{key}.tag={tag}"
        ));
    }
    let step = progress.step("installing the chart, and waiting for the operator");
    if let Err(error) = options.helm_upgrade(&arguments).await {
        // Helm reports only a timeout if, for example, the hosts cannot pull the images.
        let warnings = options.kubectl(&["events", "--types=Warning"]).await;
        return Err(Error::Unexpected(format!(
            "{error}\n{}",
            warnings.unwrap_or_default()
        )));
    }
    step.done();
    if !options.no_plugin {
        let destination = options
            .plugin_dir
            .clone()
            .or_else(plugin::default_directory);
        progress.println(&plugin::install(&directory, destination.as_deref()));
    }
    progress.println(&format!(
        "Standby runs in the namespace {} of the context {}. `kubectl standby selftest` checks that \
         it fails over there, and docs/quickstart.md shows how to create a cluster.",
        options.namespace, options.context
    ));
    Ok(())
}

/// Checks, before a long build, that the cluster responds and has hosts that can run the images.
/// Returns the Helm arguments that select them.
async fn select_hosts(options: &Options) -> Result<Vec<String>> {
    let hosts = options
        .kubectl(&[
            "get",
            "nodes",
            "--output=jsonpath={..nodeInfo.architecture}",
        ])
        .await?;
    let architecture = |name| match &options.binaries {
        Some(directory) => binaries::inspect(&directory.join(name)),
        None => Ok(THIS_ARCHITECTURE),
    };
    selectors(&hosts, architecture(OPERATOR)?, architecture(NODE)?)
}

/// The Helm arguments that keep each image on hosts of its architecture. They are set even if all
/// hosts match now, because others may be added.
fn selectors(hosts: &str, operator: &str, node: &str) -> Result<Vec<String>> {
    for (name, ours) in [(OPERATOR, operator), (NODE, node)] {
        // An autoscaled cluster may have no host yet.
        ensure(
            hosts.is_empty() || hosts.split(' ').any(|host| host == ours),
            || {
                format!(
                    "{name} is for {ours}, but the hosts are {hosts}: pass --binaries for their architecture"
                )
            },
        )?;
    }
    Ok(vec![
        format!(r"--set-string=nodeSelector.kubernetes\.io/arch={operator}"),
        format!("--set-string=nodeImage.architecture={node}"),
    ])
}

/// Checks, before a long build, that the registry answers and accepts the credentials. It writes
/// nothing, so a missing permission to push shows only later.
async fn check_registry(options: &Options, progress: &Progress) -> Result<()> {
    let step = progress.step(&format!("checking the registry {}", options.registry));
    let mut list = Command::new("skopeo");
    list.arg("list-tags")
        .args(options.insecure_registry.then_some("--tls-verify=false"))
        .arg(format!("docker://{}/{OPERATOR}", options.registry));
    if let Err(error) = command::output(list, COMMAND_TIMEOUT).await {
        let error = error.to_string();
        // The repository need not exist yet, and some registries deny the access to such a one.
        let is_answer = [
            "404",
            "403",
            "name unknown",
            "not known",
            "not found",
            "denied",
        ];
        ensure(is_answer.iter().any(|word| error.contains(word)), || {
            push_failure(&error, &options.registry)
        })?;
    }
    step.done();
    Ok(())
}

/// Pushes one image and returns its tag. The tag depends on the contents, so that a new build
/// replaces running pods and an unchanged one does not.
async fn push(
    options: &Options,
    directory: &Path,
    name: &str,
    progress: &Progress,
) -> Result<String> {
    let binary = directory.join(name);
    let tag = format!("{VERSION}-{}", &sha256(&binary)?[..12]);
    let image = format!("{}/{name}:{tag}", options.registry);
    let step = progress.step(&format!("pushing {image}"));
    let scratch = tempfile::tempdir()?;
    let archive = scratch.path().join("image.tar");
    images::pack_as(&binary, name, &image, &archive)?;
    let mut copy = Command::new("skopeo");
    copy.args(["copy", "--quiet"])
        .args(
            options
                .insecure_registry
                .then_some("--dest-tls-verify=false"),
        )
        .arg(format!("oci-archive:{}", archive.display()))
        .arg(format!("docker://{image}"));
    let pushed = command::output(copy, PUSH_TIMEOUT).await;
    pushed
        .map_err(|error| Error::Unexpected(push_failure(&error.to_string(), &options.registry)))?;
    step.done();
    Ok(tag)
}

/// Adds the remedy to skopeo's error, if it names a known cause. Registries also answer `denied` for
/// a missing repository.
fn push_failure(error: &str, registry: &str) -> String {
    let mentions = |words: &[&str]| words.iter().any(|word| error.to_lowercase().contains(word));
    let create = format!(
        "Some registries, such as ECR, need the repositories {registry}/{OPERATOR} and {registry}/{NODE} to be created first."
    );
    if mentions(&["http response to https client", "x509:", "tls:"]) {
        format!(
            "{error}\nA registry without TLS, or with an untrusted certificate, needs --insecure-registry."
        )
    } else if mentions(&["name unknown", "does not exist"]) {
        format!("{error}\n{create}")
    } else if mentions(&[
        "unauthorized",
        "authentication required",
        "denied",
        "forbidden",
    ]) {
        format!("{error}\nLog in with `skopeo login` or `docker login`. {create}")
    } else {
        error.to_owned()
    }
}

#[cfg(test)]
mod tests;
