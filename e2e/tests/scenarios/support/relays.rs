//! Observes the relays of `spec.relay`, and starts pods with a sidecar.

use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;
use kube::api::ListParams;
use standby_api::names;
use standby_e2e::cluster::host::Host;
use standby_e2e::command::poll_until;
use standby_e2e::database::Database;
use standby_e2e::error::{Error, Result};
use standby_e2e::faults::host_of;
use standby_e2e::kubernetes::is_ready;
use standby_e2e::limits::CLUSTER_READY_TIMEOUT;
use standby_e2e::manual::example;

use super::relay_client::RelayClient;
use crate::runner::TestEnv;

/// The container name in a relay's pod.
pub const RELAY_CONTAINER: &str = "relay";

/// The README's cluster, and a client that writes through the relay on the replica's host.
pub struct Relayed<'a> {
    pub db: Database<'a>,
    pub host: Host,
    pub client: RelayClient,
}

impl<'a> Relayed<'a> {
    pub async fn start(env: &'a TestEnv) -> Result<Self> {
        let db = env.relayed_database().await?;
        let host = host_of(db.cluster, &db.replica().await?)?;
        let client = RelayClient::on_host(&db, host).await?;
        let relayed = Self { db, host, client };
        relayed.wait_until_relayed().await?;
        Ok(relayed)
    }

    /// Waits until the client's host has a ready relay, and returns its pod.
    pub async fn relay(&self) -> Result<Pod> {
        relay_on(&self.db, self.host).await
    }

    /// Waits until the client is connected through its relay.
    pub async fn wait_until_relayed(&self) -> Result<()> {
        self.wait_for_metric("standby_relay_connections", |count| count > 0)
            .await?;
        self.client.wait_for_writes().await
    }

    /// Waits until a metric of the client's relay has a value that `wanted` accepts.
    pub async fn wait_for_metric(&self, series: &str, wanted: impl Fn(u64) -> bool) -> Result<()> {
        // The pod may be replaced meanwhile.
        let read = async || metric(&self.db, &self.relay().await?, series).await;
        wait_for_value(series, read, wanted).await
    }
}

/// Waits until a metric of `relay`, which need not be ready, has a value that `wanted` accepts.
pub async fn wait_for_relay_metric(
    db: &Database<'_>,
    relay: &Pod,
    series: &str,
    wanted: impl Fn(u64) -> bool,
) -> Result<()> {
    wait_for_value(series, async || metric(db, relay, series).await, wanted).await
}

async fn wait_for_value(
    series: &str,
    read: impl AsyncFn() -> Result<u64>,
    wanted: impl Fn(u64) -> bool,
) -> Result<()> {
    poll_until(series, CLUSTER_READY_TIMEOUT, async || {
        let value = read().await.map_err(|error| error.to_string())?;
        wanted(value).then_some(()).ok_or(value.to_string())
    })
    .await
}

pub async fn metric(db: &Database<'_>, relay: &Pod, series: &str) -> Result<u64> {
    let pod = relay.name_any();
    let namespace = &db.namespace;
    let path = format!("/api/v1/namespaces/{namespace}/pods/{pod}:2382/proxy/metrics");
    let text = db.cluster.api.kubectl(&["get", "--raw", &path]).await?;
    let mut samples = text.lines().filter_map(|line| line.split_once(' '));
    let value = samples.find(|(name, _)| *name == series);
    let value = value.and_then(|(_, value)| value.parse().ok());
    value.ok_or_else(|| Error::Unexpected(format!("no {series} in {text}")))
}

/// Waits until `host` has a ready relay, and returns its pod.
pub async fn relay_on(db: &Database<'_>, host: Host) -> Result<Pod> {
    let on_host = ListParams::default()
        .labels(&format!("{}={}", names::LABEL_RELAY, db.name))
        .fields(&format!("spec.nodeName={}", host.node()));
    ready_pod(db, &on_host).await
}

/// Waits for a ready pod in the cluster's namespace that `selection` matches.
pub async fn ready_pod(db: &Database<'_>, selection: &ListParams) -> Result<Pod> {
    let pods = db.cluster.api.objects::<Pod>(&db.namespace);
    poll_until("a ready pod", CLUSTER_READY_TIMEOUT, async || {
        let listed = pods.list(selection).await;
        let listed = listed.map_err(|error| error.to_string())?.items;
        let serves = |pod: &&Pod| is_ready(pod) && pod.metadata.deletion_timestamp.is_none();
        let found = listed.iter().find(serves).cloned();
        found.ok_or_else(|| format!("{:?}", listed.first().map(|pod| &pod.status)))
    })
    .await
}

/// How often the only container of a pod has been restarted.
pub fn restarts(pod: &Pod) -> i32 {
    let statuses = pod
        .status
        .iter()
        .flat_map(|status| &status.container_statuses);
    statuses.flatten().map(|status| status.restart_count).sum()
}

/// Waits until the message of `RelayReady` contains every one of `parts`.
pub async fn wait_for_message(db: &Database<'_>, parts: &[&str]) -> Result<()> {
    db.wait_for_status(
        "the message of RelayReady",
        CLUSTER_READY_TIMEOUT,
        |status| {
            let mut conditions = status.conditions.iter();
            let found =
                conditions.find(|condition| condition.type_ == names::CONDITION_RELAY_READY);
            let message = found.map_or("", |condition| &condition.message);
            let has_all = parts.iter().all(|part| message.contains(part));
            has_all.then_some(()).ok_or_else(|| message.to_owned())
        },
    )
    .await
}

/// The manual's labeled pod `app`, for `host`. Its namespace may enforce the restricted standard.
pub fn labeled_pod(namespace: &str, host: Host) -> Result<serde_json::Value> {
    let mut pod: serde_json::Value = serde_yaml::from_str(&example("relay.md", "As a sidecar")?)?;
    pod["metadata"]["namespace"] = namespace.into();
    pod["spec"]["nodeName"] = host.node().into();
    pod["spec"]["terminationGracePeriodSeconds"] = 1.into();
    let app = &mut pod["spec"]["containers"][0];
    app["image"] = "docker.io/local/pause:1".into();
    app["securityContext"] = serde_json::json!({
        "allowPrivilegeEscalation": false,
        "capabilities": {"drop": ["ALL"]},
        "runAsNonRoot": true,
        "runAsUser": 65532,
        "seccompProfile": {"type": "RuntimeDefault"},
    });
    Ok(pod)
}
