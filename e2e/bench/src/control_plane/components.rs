//! The processes of the measured control plane. All have their default timeouts.

use std::path::PathBuf;

use anyhow::{Context as _, Result, ensure};
use tokio::process::{Child, Command};

use standby_e2e::cluster::Cluster;
use standby_e2e::kubernetes::{Kubernetes, tail};
use standby_e2e::load::api_server::{LOG, connect, kubeconfig, start_api_server};
use standby_e2e::load::application::Application;
use standby_e2e::load::zeo::python::spawn_logged;
use standby_e2e::programs;
use standby_e2e::progress::Progress;

/// kwok's stages that make hosts and pods ready, and delete pods.
const STAGES: [&str; 4] = [
    "node/fast/node-initialize.yaml",
    "node/heartbeat-with-lease/node-heartbeat-with-lease.yaml",
    "pod/fast/pod-ready.yaml",
    "pod/fast/pod-delete.yaml",
];
/// With the default rates, creating the pods alone would take minutes.
const COMMON_FLAGS: [&str; 3] = [
    "--secure-port=0",
    "--kube-api-qps=200",
    "--kube-api-burst=400",
];
/// What a component logs before it exits because it could not renew its lease.
const LEADERSHIP_LOST: &str = "leaderelection lost";

/// A running control plane. Dropping it kills its processes.
pub(super) struct ControlPlane {
    pub api: Kubernetes,
    /// The controller manager and the scheduler.
    leaders: [Component; 2],
    _kwok: Component,
    _api_server: Child,
    _application: Application,
}

struct Component {
    command: Command,
    log: PathBuf,
    process: Child,
}

impl Component {
    fn start(mut command: Command, log: PathBuf) -> Result<Self> {
        let process = spawn_logged(command.kill_on_drop(true), &log)?;
        Ok(Self {
            command,
            log,
            process,
        })
    }
}

impl ControlPlane {
    /// Starts an API server that stores its objects at `endpoints`, and its controllers.
    pub async fn start(
        cluster: &Cluster,
        application: Application,
        endpoints: &[String],
        progress: &Progress,
    ) -> Result<Self> {
        let (kwok, stages) = programs::build_kwok(progress)?;
        let directory = application.directory();
        let pki = cluster.layout.pki();
        let storage = format!(
            "--etcd-servers={servers}\n--etcd-cafile={tls}/ca.crt\n\
             --etcd-certfile={tls}/tls.crt\n--etcd-keyfile={tls}/tls.key",
            servers = endpoints.join(","),
            tls = directory.display(),
        );
        let api_server = start_api_server(cluster, &application, &storage)?;
        let api = connect(cluster, &application).await;
        let api = api
            .map_err(anyhow::Error::from)
            .with_context(|| tail(&directory.join(LOG)))?;

        let start = |program: PathBuf, user: &str, flags: &[String]| {
            let mut command = Command::new(program);
            command
                .arg("--kubeconfig")
                .arg(kubeconfig(cluster, &application, user)?);
            command.args(flags).current_dir(&pki);
            Component::start(command, directory.join(format!("{user}.log")))
        };
        let start_leader = |name: &str, own_flags: &[&str]| {
            let flags = COMMON_FLAGS
                .iter()
                .chain(own_flags)
                .map(|flag| (*flag).to_owned());
            start(
                cluster.programs.path(name),
                name,
                &flags.collect::<Vec<_>>(),
            )
        };
        let controller_flags = [
            "--use-service-account-credentials",
            "--service-account-private-key-file=accounts.key",
            "--root-ca-file=ca-kube.crt",
            "--controllers=*,-certificatesigningrequest-signing-controller",
        ];
        let leaders = [
            start_leader("kube-controller-manager", &controller_flags)?,
            start_leader("kube-scheduler", &[])?,
        ];
        let mut flags =
            Vec::from(STAGES.map(|stage| format!("--config={}", stages.join(stage).display())));
        flags.extend(
            [
                "--manage-all-nodes",
                "--node-lease-duration-seconds=40",
                "--cidr=198.18.0.0/16",
            ]
            .map(String::from),
        );
        Ok(Self {
            api,
            leaders,
            _kwok: start(kwok, "admin", &flags)?,
            _api_server: api_server,
            _application: application,
        })
    }

    /// Restarts the components that have lost their lease and exited, and returns their number.
    pub fn restart_former_leaders(&mut self) -> Result<usize> {
        let mut restarted = 0;
        for Component {
            command,
            log,
            process,
        } in &mut self.leaders
        {
            if process.try_wait()?.is_none() {
                continue;
            }
            let text = std::fs::read_to_string(&log)?.to_lowercase();
            ensure!(
                text.contains(LEADERSHIP_LOST),
                "a component exited: {}",
                tail(log)
            );
            std::fs::remove_file(&log)?;
            *process = spawn_logged(command, log)?;
            restarted += 1;
        }
        Ok(restarted)
    }
}
