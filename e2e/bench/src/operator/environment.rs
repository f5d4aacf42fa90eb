//! The environment of `bench operator`: a control plane without hosts, simulated hosts and nodes,
//! the chart's RBAC, and the operator process.

use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::Arc;

use futures::{StreamExt, TryStreamExt, stream};
use k8s_openapi::api::core::v1::{Namespace, Node, ServiceAccount};
use kube::api::{Api, ListParams, Patch, PatchParams, PostParams};
use kube::{Client, ResourceExt};
use serde_json::json;
use standby_api::v1alpha1::StandbyCluster;
use tokio::process::{Child, Command};
use tokio::time::Duration;

use super::fleet::Fleet;
use super::kubelet::{HOSTS, Kubelet, host};
use standby_e2e::cargo::{self, Profile};
use standby_e2e::cluster::control_plane::Program;
use standby_e2e::cluster::standalone::ControlPlane;
use standby_e2e::command::poll_until;
use standby_e2e::database::manifest;
use standby_e2e::error::{Error, Result};
use standby_e2e::kubernetes::tail;
use standby_e2e::operator::{OPERATOR_NAMESPACE, RELEASE};
use standby_e2e::paths::repository;
use standby_e2e::progress::{Progress, Step};

/// Nodes per cluster.
pub const INSTANCES: usize = 3;
/// Clusters per namespace.
const CLUSTERS_PER_NAMESPACE: usize = 50;
/// The number of clusters created concurrently.
const CONCURRENCY: usize = 16;
/// The timeout for all clusters to become Ready is this much per cluster, plus a base.
const READY_TIMEOUT_EACH: Duration = Duration::from_secs(3);
const READY_TIMEOUT_BASE: Duration = Duration::from_mins(2);
/// Timeout for the operator to start listening.
const START_TIMEOUT: Duration = Duration::from_mins(1);
/// The poll interval for readiness. Long, because listing a thousand clusters is expensive.
const READY_POLL_INTERVAL: Duration = Duration::from_secs(2);
/// The operator's metrics address.
const LISTEN: &str = "127.0.0.1:18098";

/// The operator and its environment.
pub struct Environment {
    /// The control plane.
    pub control: ControlPlane,
    /// The simulated nodes.
    pub fleet: Arc<Fleet>,
    /// The simulated kubelet that starts the nodes.
    pub kubelet: Arc<Kubelet>,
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
        install(&control).await?;
        hosts(&control).await?;
        let account = operator_account(&control).await?;
        let kubeconfig = control.kubeconfig_of(OPERATOR_NAMESPACE, &account).await?;
        let log = control.layout.control().join("operator.log");
        let operator = start(
            &Profile::Release.binary("standby-operator"),
            &kubeconfig,
            &log,
        )?;
        let fleet = Arc::new(Fleet::start(&Profile::Release.binary("standby-fleet"))?);
        let kubelet = Kubelet::new(control.api.client.clone(), control.layout, fleet.clone());
        let environment = Self {
            user: format!("system:serviceaccount:{OPERATOR_NAMESPACE}:{account}"),
            kubelet: Arc::new(kubelet),
            control,
            fleet,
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
            simulated_nodes: self.fleet.process()?,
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
        step.set_length(count as u64);
        for number in 0..count.div_ceil(CLUSTERS_PER_NAMESPACE) {
            let name = namespace(number);
            create_namespace(&self.control, &name).await?;
        }
        stream::iter(0..count)
            .map(|number| async move {
                let object = serde_yaml::from_str(&manifest_with_heartbeat(
                    &format!("db-{number}"),
                    heartbeat_ms,
                ))?;
                let clusters: Api<StandbyCluster> = self
                    .control
                    .api
                    .objects(&namespace(number / CLUSTERS_PER_NAMESPACE));
                clusters
                    .create(&PostParams::default(), &object)
                    .await
                    .map(drop)
                    .map_err(Error::from)
            })
            .buffer_unordered(CONCURRENCY)
            .try_collect::<()>()
            .await?;
        self.all_ready(count, step).await
    }

    async fn all_ready(&self, count: usize, step: &Step) -> Result<()> {
        let clusters: Api<StandbyCluster> = Api::all(self.client());
        let each = READY_TIMEOUT_EACH * u32::try_from(count).unwrap_or(u32::MAX);
        let mut reported = 0;
        let mut interval = tokio::time::interval(READY_POLL_INTERVAL);
        let polling = async {
            loop {
                interval.tick().await;
                // Fail early if the operator has exited.
                tokio::net::TcpStream::connect(LISTEN)
                    .await
                    .map_err(|error| {
                        Error::Unexpected(format!("the operator has exited: {error}"))
                    })?;
                let list = clusters.list(&ListParams::default()).await?;
                let ready = list
                    .items
                    .iter()
                    .filter(|cluster| is_ready(cluster))
                    .count();
                step.inc(ready.saturating_sub(reported) as u64);
                reported = reported.max(ready);
                if ready == count {
                    return Ok(());
                }
            }
        };
        let limit = READY_TIMEOUT_BASE + each;
        let waited = tokio::time::timeout(limit, polling).await;
        waited.unwrap_or_else(|_| {
            Err(Error::Timeout {
                what: format!("{count} clusters to be Ready"),
                waited: limit,
                last: format!("{reported} are Ready"),
            })
        })
    }
}

fn is_ready(cluster: &StandbyCluster) -> bool {
    let mut conditions = cluster.status.iter().flat_map(|status| &status.conditions);
    conditions.any(|one| one.type_ == "Ready" && one.status == "True")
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

fn namespace(number: usize) -> String {
    format!("simulated-{number}")
}

/// Creates a namespace and its default service account.
async fn create_namespace(control: &ControlPlane, name: &str) -> Result<()> {
    let namespaces: Api<Namespace> = Api::all(control.api.client.clone());
    let object = serde_json::from_value(json!({"metadata": {"name": name}}))?;
    namespaces.create(&PostParams::default(), &object).await?;
    control.account(name, "default").await
}

/// Installs the chart for its CRDs and RBAC. Its Deployment gets no pods, because no controllers
/// run.
async fn install(control: &ControlPlane) -> Result<()> {
    let chart = repository().join("charts/standby");
    let chart = chart.to_string_lossy();
    let arguments = [
        "install",
        RELEASE,
        chart.as_ref(),
        "--namespace",
        OPERATOR_NAMESPACE,
        "--create-namespace",
        "--set",
        "image.repository=standby-operator,nodeImage.repository=standby-node",
    ];
    control.api.helm(&arguments).await?;
    let established = "--for=condition=Established";
    let all = ["wait", established, "crd", "--all", "--timeout=60s"];
    control.api.kubectl(&all).await.map(drop)
}

/// The service account that the chart created for the operator.
async fn operator_account(control: &ControlPlane) -> Result<String> {
    let accounts: Api<ServiceAccount> = control.api.objects(OPERATOR_NAMESPACE);
    let accounts = accounts.list(&ListParams::default()).await?.items;
    let first = accounts.first().map(ResourceExt::name_any);
    first.ok_or_else(|| Error::Unexpected("the chart created no ServiceAccount".to_owned()))
}

/// Creates Ready Nodes in three zones.
async fn hosts(control: &ControlPlane) -> Result<()> {
    let nodes: Api<Node> = Api::all(control.api.client.clone());
    for number in 0..HOSTS {
        let zone = format!("zone-{}", number % 3);
        let object = serde_json::from_value(json!({"metadata": {
            "name": host(number),
            "labels": {
                "kubernetes.io/hostname": host(number),
                "topology.kubernetes.io/zone": zone,
            },
        }}))?;
        nodes.create(&PostParams::default(), &object).await?;
        let ready = json!({"status": {"conditions": [{
            "type": "Ready", "status": "True", "reason": "KubeletReady", "message": "simulated",
        }]}});
        nodes
            .patch_status(
                &host(number),
                &PatchParams::default(),
                &Patch::Merge(&ready),
            )
            .await?;
    }
    Ok(())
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
