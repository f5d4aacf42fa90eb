//! A container registry in the cluster's network, for the tests of `cargo xtask install`.

use std::process::Stdio;

use serde_json::json;
use standby_e2e::cargo::Profile;
use standby_e2e::cluster::layout::HOSTS;
use standby_e2e::command::poll_until;
use standby_e2e::error::Result;
use standby_e2e::limits::COMMAND_TIMEOUT;
use standby_e2e::operator::{self, OPERATOR_NAMESPACE, RELEASE};
use standby_e2e::programs::prebuilt;
use standby_e2e::progress::Progress;
use standby_e2e::{images, paths};
use tokio::net::TcpStream;
use tokio::process::{Child, Command};

use crate::runner::{OPERATORS, TestEnv};

/// Uninstalls the operator while `test` runs with the name of a registry without TLS. The binaries
/// to push are in the control plane's directory.
pub async fn with_registry(
    env: &TestEnv,
    test: impl AsyncFnOnce(&str) -> Result<()>,
) -> Result<()> {
    // An extra byte gives new images, which the hosts must download. The kubelet would also refuse
    // a loaded image once it had pulled the same one under another name.
    for name in ["standby-operator", "standby-node", "kubectl-standby"] {
        let mut binary = std::fs::read(Profile::Fast.binary(name))?;
        binary.push(0);
        std::fs::write(env.cluster.layout.control().join(name), binary)?;
    }
    let address = format!("{}:5000", env.cluster.layout.clients_address());
    let _registry = start(env, &address).await?;
    let uninstall = ["uninstall", RELEASE, "-n", OPERATOR_NAMESPACE];
    env.cluster.api.helm(&uninstall).await?;
    let outcome = Box::pin(test(&format!("{address}/team"))).await;
    operator::deploy(&env.cluster, &paths::chart(), images::TAG, OPERATORS).await?;
    outcome
}

async fn start(env: &TestEnv, address: &str) -> Result<Child> {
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
