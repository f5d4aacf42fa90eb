//! The environment of `bench operator`: a control plane without hosts, simulated hosts and nodes,
//! the chart's RBAC, and the operator process.

use std::path::{Path, PathBuf};
use std::process::Stdio;

use kube::Client;
use tokio::process::{Child, Command};
use tokio::time::Duration;

use crate::simulation::Simulation;
use standby_e2e::cargo::{self, Profile};
use standby_e2e::cluster::control_plane::Program;
use standby_e2e::cluster::standalone::ControlPlane;
use standby_e2e::command::poll_until;
use standby_e2e::database::manifest;
use standby_e2e::error::{Error, Result};
use standby_e2e::kubernetes::tail;
use standby_e2e::operator::OPERATOR_NAMESPACE;
use standby_e2e::progress::{Progress, Step};

/// Timeout for the operator to start listening.
const START_TIMEOUT: Duration = Duration::from_mins(1);
/// The operator's metrics address.
const LISTEN: &str = "127.0.0.1:18098";

/// The operator and its environment.
pub struct Environment {
    /// The control plane.
    pub control: ControlPlane,
    /// The simulated hosts and nodes.
    pub simulation: Simulation,
    /// The operator's Kubernetes user name.
    pub user: String,
    operator: Child,
    log: PathBuf,
}

/// One value per measured process.
pub struct PerProcess<T> {
    /// The operator.
    pub operator: T,
    /// The API server.
    pub api_server: T,
    /// The API server's etcd.
    pub etcd: T,
    /// The simulated nodes.
    pub simulated_nodes: T,
}

impl<T> PerProcess<T> {
    /// Applies a fallible function to each value.
    pub fn map<U>(self, of: impl Fn(T) -> Result<U>) -> Result<PerProcess<U>> {
        Ok(PerProcess {
            operator: of(self.operator)?,
            api_server: of(self.api_server)?,
            etcd: of(self.etcd)?,
            simulated_nodes: of(self.simulated_nodes)?,
        })
    }
}

impl Environment {
    /// Starts the environment, without any clusters.
    pub async fn start(number: u8, progress: &Progress) -> Result<Self> {
        let binaries = ["standby-operator", "standby-fleet"];
        cargo::compile(Profile::Release, &binaries, &binaries, progress).await?;
        let control = ControlPlane::up(number, progress).await?;
        let step = progress.step("installing the chart's RBAC and starting the operator");
        let account = control.install_chart().await?;
        let fleet = Profile::Release.binary("standby-fleet");
        let simulation =
            Simulation::start(control.api.client.clone(), control.layout, &fleet).await?;
        let kubeconfig = control.kubeconfig_of(OPERATOR_NAMESPACE, &account).await?;
        let log = control.layout.control().join("operator.log");
        let operator = start(
            &Profile::Release.binary("standby-operator"),
            &kubeconfig,
            &log,
        )?;
        let environment = Self {
            user: format!("system:serviceaccount:{OPERATOR_NAMESPACE}:{account}"),
            control,
            simulation,
            operator,
            log,
        };
        environment.serving().await?;
        step.done();
        Ok(environment)
    }

    /// Tears the environment down.
    pub async fn down(mut self) -> Result<()> {
        self.operator
            .kill()
            .await
            .map_err(Error::file("kill", "standby-operator"))?;
        self.control.down().await
    }

    /// The administrator's client.
    pub fn client(&self) -> Client {
        self.control.api.client.clone()
    }

    /// The IDs of the measured processes.
    pub fn processes(&self) -> Result<PerProcess<i32>> {
        let layout = self.control.layout;
        let exited = |name: &str| Error::Unexpected(format!("{name} has exited"));
        let operator = self.operator.id().and_then(|id| i32::try_from(id).ok());
        Ok(PerProcess {
            operator: operator.ok_or_else(|| exited("the operator"))?,
            api_server: Program::ApiServer
                .process(layout)
                .ok_or_else(|| exited("the API server"))?,
            etcd: Program::Etcd
                .process(layout)
                .ok_or_else(|| exited("etcd"))?,
            simulated_nodes: self.simulation.fleet.process()?,
        })
    }

    /// Appends the tail of the operator's log to an error.
    pub fn explain(&self, error: &Error) -> Error {
        Error::Unexpected(format!("{error}\nthe operator's log:\n{}", tail(&self.log)))
    }

    async fn serving(&self) -> Result<()> {
        poll_until("the operator to listen", START_TIMEOUT, async || {
            tokio::net::TcpStream::connect(LISTEN)
                .await
                .map(drop)
                .map_err(|error| error.to_string())
        })
        .await
    }

    /// Creates `count` clusters and waits until all are Ready.
    pub async fn create(&self, count: usize, heartbeat_ms: u32, step: &Step) -> Result<()> {
        let manifest = |name: &str| manifest_with_heartbeat(name, heartbeat_ms);
        self.simulation.create(0..count, manifest, step).await
    }
}

/// A manifest with the given heartbeat interval and a silence threshold of at least two heartbeats.
fn manifest_with_heartbeat(name: &str, heartbeat_ms: u32) -> String {
    let silence_ms = (2 * heartbeat_ms).max(1_000);
    manifest(name)
        + &format!(
            "  failover:\n    detection:\n      heartbeatIntervalMs: {heartbeat_ms}\n      \
             silenceMinMs: {silence_ms}\n"
        )
}

fn start(program: &Path, kubeconfig: &Path, log: &Path) -> Result<Child> {
    let output = std::fs::File::create(log).map_err(Error::file("create", log))?;
    let errors = output.try_clone().map_err(Error::file("open", log))?;
    Command::new(program)
        .args(["--node-image", "simulated", "--identity", "measured"])
        .args(["--lease-namespace", OPERATOR_NAMESPACE, "--listen", LISTEN])
        .env("KUBECONFIG", kubeconfig)
        .stdin(Stdio::null())
        .stdout(output)
        .stderr(errors)
        .kill_on_drop(true)
        .spawn()
        .map_err(|source| Error::Start {
            program: program.display().to_string(),
            source,
        })
}
