//! The operator's process in one run.

use std::fs::File;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use serde_json::json;
use standby_e2e::cargo::{self, Profile};
use standby_e2e::error::{Error, Result};
use standby_e2e::operator::OPERATOR_NAMESPACE;
use standby_e2e::progress::Progress;
use standby_e2e::{command, images};
use tokio::process::Command;

use super::proxy::Proxy;

/// The time for a new process to take the lease and to end its takeover grace period.
const TAKEOVER: Duration = Duration::from_secs(3);
const BUILD_TIMEOUT: Duration = Duration::from_mins(25);

/// The build of the operator that is tested.
#[derive(Clone)]
pub struct Build {
    pub program: PathBuf,
    /// The bug to turn on. Only a debug build has them.
    pub mutant: Option<&'static str>,
}

impl Build {
    /// The build in the images of the other e2e tests.
    pub async fn of_images() -> Result<Self> {
        images::build(Profile::for_tests(), &Progress::new()).await?;
        Ok(Self {
            program: Profile::for_tests().binary("standby-operator"),
            mutant: None,
        })
    }

    /// The debug build that the operator's own tests run.
    pub async fn with_mutants() -> Result<Self> {
        let mut build = cargo::command();
        build.args([
            "system-test",
            "--workspace",
            "--no-run",
            "--test",
            "tenants",
        ]);
        command::output(build.into(), BUILD_TIMEOUT).await?;
        Ok(Self {
            program: standby_venv::built_program("standby-operator")?,
            mutant: None,
        })
    }
}

/// The log of the operator of `namespace`.
pub fn log_path(directory: &Path, namespace: &str) -> PathBuf {
    directory.join(format!("{namespace}.log"))
}

/// Runs an operator for `namespace` that reaches the API at `address`, and replaces it when the proxy
/// asks for that. Returns only with an error.
pub async fn run(
    build: &Build,
    directory: &Path,
    namespace: &str,
    address: SocketAddr,
    proxy: &Proxy,
) -> Result<()> {
    let kubeconfig = directory.join(format!("{namespace}.kubeconfig"));
    let config = json!({
        "current-context": "proxy",
        "contexts": [{"name": "proxy", "context": {"cluster": "proxy"}}],
        "clusters": [{"name": "proxy", "cluster": {"server": format!("http://{address}")}}],
    });
    std::fs::write(&kubeconfig, config.to_string())?;
    let log = File::create(log_path(directory, namespace))?;
    loop {
        let mut process = Command::new(&build.program)
            .args(["--node-image=simulated", "--listen=127.0.0.1:0"])
            .args(["--identity=only", "--log-format=text"])
            .args(["--watch-namespaces", namespace, "--lease-name", namespace])
            .args(["--lease-namespace", OPERATOR_NAMESPACE])
            // Many runs share the CPUs, and a lost lease would be a second fault.
            .args(["--lease-duration-ms=60000", "--lease-renew-every-ms=10000"])
            .arg("--lease-renew-deadline-ms=40000")
            .env_clear()
            .envs([("KUBECONFIG", &kubeconfig)])
            .env("NO_COLOR", "1")
            .envs(build.mutant.map(|name| ("STANDBY_MUTANT", name)))
            .stdin(Stdio::null())
            .stderr(log.try_clone()?)
            .kill_on_drop(true)
            .spawn()?;
        tokio::select! {
            () = proxy.kill_requested.notified() => proxy.extend_busy_time(TAKEOVER),
            exit = process.wait() => {
                return Err(Error::Unexpected(format!("the operator exited: {}", exit?)));
            }
        }
        process.kill().await?;
    }
}
