//! `cargo xtask install` pushes the images to a registry in the cluster's network, and the hosts
//! pull them from there.

use std::process::Stdio;
use std::time::Duration;

use serde_json::json;
use standby_e2e::cargo::{self, Profile};
use standby_e2e::cluster::layout::HOSTS;
use standby_e2e::command::{self, poll_until};
use standby_e2e::error::{Result, ensure};
use standby_e2e::limits::COMMAND_TIMEOUT;
use standby_e2e::operator::{self, OPERATOR_NAMESPACE, RELEASE};
use standby_e2e::programs::prebuilt;
use standby_e2e::progress::Progress;
use standby_e2e::{images, paths};
use tokio::net::TcpStream;
use tokio::process::{Child, Command};

use crate::runner::{OPERATORS, TestEnv};

/// The command may have to be compiled.
pub const TIMEOUT: Duration = Duration::from_mins(20);

pub async fn run(env: &TestEnv) -> Result<()> {
    // An extra byte gives new images, which the hosts must download. The kubelet would also refuse
    // a loaded image once it had pulled the same one under another name.
    for name in ["standby-operator", "standby-node"] {
        let mut binary = std::fs::read(Profile::Fast.binary(name))?;
        binary.push(0);
        std::fs::write(env.cluster.layout.control().join(name), binary)?;
    }
    let address = format!("{}:5000", env.cluster.layout.clients_address());
    let _registry = start_registry(env, &address).await?;
    env.cluster
        .api
        .helm(&["uninstall", RELEASE, "-n", OPERATOR_NAMESPACE])
        .await?;
    let outcome = Box::pin(install_and_upgrade(env, &format!("{address}/team"))).await;
    operator::deploy(&env.cluster, &paths::chart(), images::TAG, OPERATORS).await?;
    outcome
}

async fn start_registry(env: &TestEnv, address: &str) -> Result<Child> {
    let layout = env.cluster.layout;
    for host in HOSTS {
        let directory = layout.host_directory(host).join("registries").join(address);
        std::fs::create_dir_all(&directory)?;
        std::fs::write(
            directory.join("hosts.toml"),
            format!("server = \"http://{address}\"\n[host.\"http://{address}\"]\n"),
        )?;
    }
    let config = layout.control().join("registry.json");
    let settings =
        json!({"version": "0.1", "storage": {"inmemory": {}}, "http": {"addr": address}});
    std::fs::write(&config, settings.to_string())?;
    let root = prebuilt::debian(&["docker-registry"], &Progress::new()).await?;
    let registry = Command::new("ip")
        .args(["netns", "exec", &layout.clients()])
        .arg(root.join("usr/bin/docker-registry"))
        .arg("serve")
        .arg(config)
        .stdout(Stdio::null())
        .stderr(std::fs::File::create(
            layout.control().join("registry.log"),
        )?)
        .kill_on_drop(true)
        .spawn()?;
    let connect = async || {
        TcpStream::connect(address)
            .await
            .map_err(|error| error.to_string())
    };
    poll_until("the registry", COMMAND_TIMEOUT, connect).await?;
    Ok(registry)
}

async fn install(env: &TestEnv, registry: &str, arguments: &[&str]) -> Result<String> {
    let layout = env.cluster.layout;
    let mut command = Command::from(cargo::command());
    command
        .args(["xtask", "install", "--registry", registry, "--binaries"])
        .arg(layout.control())
        .args(arguments)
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
    let (context, plain) = (
        &*format!("--context={}", current.trim()),
        "--insecure-registry",
    );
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
                .is_err_and(|it| it.to_string().contains(cause)),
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
    let fixture = env.fixture().await?;
    let image = fixture
        .primary
        .spec
        .as_ref()
        .and_then(|it| it.containers[0].image.as_ref());
    ensure(image.is_some_and(|it| it.starts_with(registry)), || {
        format!("the primary runs {image:?}")
    })?;

    // The same build restarts nothing, and the earlier value is kept.
    let generation = "kubectl get deployments --output=jsonpath={..generation}";
    let before = api.shell(OPERATOR_NAMESPACE, generation).await?;
    install(env, registry, &[plain, context]).await?;
    let after = api.shell(OPERATOR_NAMESPACE, generation).await?;
    ensure(before == after, || {
        format!("the Deployment went from generation {before} to {after}")
    })?;
    fixture.finish().await.map(drop)
}
