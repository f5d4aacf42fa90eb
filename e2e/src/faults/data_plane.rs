//! Makes kube-proxy behave like the data planes of other clusters.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::time::Duration;

use futures::TryStreamExt as _;
use k8s_openapi::api::discovery::v1::EndpointSlice;
use kube::runtime::{WatchStreamExt as _, watcher};
use serde_json::{Value, json};
use tokio::time::sleep;

use super::FaultGuard;
use crate::cluster::layout::HOSTS;
use crate::cluster::{Cluster, network};
use crate::command::poll_until;
use crate::error::{Error, Result};
use crate::limits::NODE_READY_TIMEOUT;

/// The time that kube-proxy needs to apply a change. A connection that is broken after that goes to
/// another endpoint.
const PROXY_SYNC: Duration = Duration::from_millis(1_200);
/// What kube-proxy logs when it has started.
const PROXY_STARTED: &str = "Starting endpoint slice config controller";

/// Breaks the connections to every address that vanishes from the `EndpointSlice` `name`, as Cilium
/// does. Runs until it is dropped.
pub async fn forget_vanished_endpoints(
    cluster: &Cluster,
    namespace: &str,
    name: &str,
) -> Result<Infallible> {
    let config = watcher::Config::default().fields(&format!("metadata.name={name}"));
    let slices = watcher(cluster.api.objects::<EndpointSlice>(namespace), config);
    let mut slices = std::pin::pin!(slices.applied_objects());
    let mut known = BTreeSet::new();
    let failed = |error| Error::Unexpected(format!("cannot watch the slice {name}: {error}"));
    while let Some(slice) = slices.try_next().await.map_err(failed)? {
        let listed: BTreeSet<String> = slice
            .endpoints
            .into_iter()
            .flatten()
            .flat_map(|endpoint| endpoint.addresses)
            .collect();
        for address in known.difference(&listed) {
            sleep(PROXY_SYNC).await;
            forget_connections_to(cluster, address).await?;
        }
        known = listed;
    }
    Err(Error::Unexpected(format!(
        "the watch of the slice {name} ended"
    )))
}

/// Deletes each host's conntrack entries that translate a Service's address to `address`.
async fn forget_connections_to(cluster: &Cluster, address: &str) -> Result<()> {
    for host in HOSTS {
        let filter = ["--reply-src", address, "--dst-nat"];
        network::forget_connections(&cluster.layout.node_name(host), &filter).await?;
    }
    Ok(())
}

/// Lets the kube-proxy that serves the test machine apply changes only once per `period`, as GKE's
/// does. kube-proxy restarts when its configuration changes.
pub async fn slow_service_updates(cluster: &Cluster, period: Duration) -> Result<FaultGuard> {
    let directory = cluster.layout.control();
    let file = directory.join("switch-proxy.json");
    let log = directory.join("switch-proxy.log");
    let starts = || {
        std::fs::read_to_string(&log)
            .unwrap_or_default()
            .matches(PROXY_STARTED)
            .count()
    };
    let starts_before = starts();
    let original = std::fs::read(&file).map_err(Error::file("read", &file))?;
    let mut config: Value = serde_json::from_slice(&original)?;
    config["nftables"] = json!({"minSyncPeriod": format!("{}s", period.as_secs())});
    std::fs::write(&file, config.to_string()).map_err(Error::file("write", &file))?;
    let guard = FaultGuard::new(move || {
        // This fails if the cluster has been removed, and then there is nothing to restore.
        let _ = std::fs::write(&file, &original);
    });
    poll_until("kube-proxy to restart", NODE_READY_TIMEOUT, async || {
        (starts() > starts_before)
            .then_some(())
            .ok_or_else(|| crate::kubernetes::tail(&log))
    })
    .await?;
    Ok(guard)
}
