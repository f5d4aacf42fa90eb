//! `cargo xtask install` pushes the images to a registry in the cluster's network, and the hosts
//! pull them from there. It runs as an ordinary user.

use std::time::Duration;

use standby_e2e::error::{Result, ensure};
use standby_e2e::operator::OPERATOR_NAMESPACE;
use standby_e2e::{cargo, command, paths};
use tokio::process::Command;

use crate::runner::TestEnv;
use crate::support::registry::with_registry;

/// The command may have to be compiled.
pub const TIMEOUT: Duration = Duration::from_mins(20);

pub async fn run(env: &TestEnv) -> Result<()> {
    with_registry(env, async |registry| {
        install_and_upgrade(env, registry).await
    })
    .await
}

async fn install(env: &TestEnv, registry: &str, arguments: &[&str]) -> Result<String> {
    let layout = env.cluster.layout;
    // In this user namespace the command has no capabilities and cannot give files to root, but can
    // still read the toolchain and the clone.
    let mut command = Command::new("unshare");
    let cargo = cargo::command();
    command
        .args(["--user", "--map-user=1000", "--map-group=1000"])
        .arg(cargo.get_program())
        .args(cargo.get_args())
        .args(["xtask", "install", "--registry", registry, "--binaries"])
        .arg(layout.control())
        .args(arguments)
        .env("CARGO_INSTALL_ROOT", layout.control().join("installed"))
        .current_dir(paths::repository());
    for (name, value) in cargo.get_envs() {
        match value {
            Some(value) => command.env(name, value),
            None => command.env_remove(name),
        };
    }
    command
        .env("KUBECONFIG", layout.kubeconfig())
        .env(
            "PATH",
            format!("{}:{}", layout.bin().display(), std::env::var("PATH")?),
        )
        .env("NO_PROXY", layout.whole_subnet());
    command::output(command, TIMEOUT).await
}

async fn install_and_upgrade(env: &TestEnv, registry: &str) -> Result<()> {
    let api = &env.cluster.api;
    let current = api.kubectl(&["config", "current-context"]).await?;
    let context = &*format!("--context={}", current.trim());
    let plain = "--insecure-registry";
    for (arguments, cause) in [
        (&[plain][..], "--context <NAME>"),
        (&[plain, "--context="], "--context <NAME>"),
        (&[plain, "--context=misspelled"], "context"),
        (&[plain, context, "--set=replicaCount=many"], "schema"),
        (&[context], "needs --insecure-registry"),
    ] {
        let result = install(env, registry, arguments).await;
        ensure(
            result
                .as_ref()
                .is_err_and(|error| error.to_string().contains(cause)),
            || format!("{arguments:?}: {result:?}"),
        )?;
    }
    let releases = api
        .helm(&["list", "--short", "-n", OPERATOR_NAMESPACE])
        .await?;
    ensure(releases.trim().is_empty(), || {
        format!("a refused command installed {releases}")
    })?;

    install(env, registry, &[plain, context, "--set=replicaCount=1"]).await?;
    let plugin = env
        .cluster
        .layout
        .control()
        .join("installed/bin/kubectl-standby");
    command::run(&plugin.to_string_lossy(), &["--version"]).await?;
    let fixture = env.fixture().await?;
    let image = fixture
        .primary
        .spec
        .as_ref()
        .and_then(|spec| spec.containers[0].image.as_ref());
    ensure(
        image.is_some_and(|image| image.starts_with(registry)),
        || format!("the primary runs {image:?}"),
    )?;

    // The same build restarts nothing, and the earlier value is kept.
    let generation = "kubectl get deployments --output=jsonpath={..generation}";
    let before = api.shell(OPERATOR_NAMESPACE, generation).await?;
    install(env, registry, &[plain, context, "--no-plugin"]).await?;
    let after = api.shell(OPERATOR_NAMESPACE, generation).await?;
    ensure(before == after, || {
        format!("the Deployment went from generation {before} to {after}")
    })?;
    fixture.finish().await.map(drop)
}
