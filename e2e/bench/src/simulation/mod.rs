//! Simulated clusters for a real operator and API server: hosts without kubelets, and nodes that
//! share one process and store nothing.

mod fleet;
mod kubelet;

use std::collections::HashMap;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use futures::{StreamExt, TryStreamExt, stream};
use kube::api::{Api, ListParams, PostParams};
use kube::{Client, ResourceExt};
use standby_api::{StandbyCluster, StandbyView};

use self::fleet::Fleet;
use self::kubelet::Kubelet;
pub use self::kubelet::PodKey;
use standby_e2e::cluster::layout::Layout;
use standby_e2e::cluster::simulated;
use standby_e2e::error::{Error, Result};
use standby_e2e::progress::Step;

/// Nodes per cluster.
pub const INSTANCES: usize = 3;
/// The start of the name of each namespace with simulated clusters.
const NAMESPACE_PREFIX: &str = "simulated-";
/// Clusters per namespace.
const CLUSTERS_PER_NAMESPACE: usize = 50;
/// The number of clusters created concurrently.
const CONCURRENCY: usize = 16;
/// The timeout for all clusters to become Ready is this much per cluster, plus a base.
const READY_TIMEOUT_EACH: Duration = Duration::from_secs(3);
const READY_TIMEOUT_BASE: Duration = Duration::from_mins(2);
/// The poll interval for readiness. Long, because listing a thousand clusters is expensive.
const READY_POLL_INTERVAL: Duration = Duration::from_secs(5);

/// The simulated hosts and nodes.
pub struct Simulation {
    client: Client,
    /// The nodes.
    pub fleet: Arc<Fleet>,
    /// Starts the nodes while [`Simulation::beside`] runs.
    pub kubelet: Kubelet,
}

impl Simulation {
    /// Creates the hosts, and starts the `standby-fleet` at `program` without any nodes.
    pub async fn start(client: Client, layout: Layout, program: &Path) -> Result<Self> {
        simulated::create_hosts(&client).await?;
        let fleet = Arc::new(Fleet::start(program)?);
        Ok(Self {
            kubelet: Kubelet::new(client.clone(), layout, fleet.clone()),
            client,
            fleet,
        })
    }

    /// Runs the simulated pods until `work` is done.
    pub async fn beside<T>(&self, work: impl Future<Output = Result<T>>) -> Result<T> {
        tokio::select! {
            outcome = work => outcome,
            // The kubelet returns only on error.
            stopped = self.kubelet.run() => {
                stopped.and_then(|()| Err(Error::Unexpected("the kubelet stopped".to_owned())))
            }
        }
    }

    /// Creates the clusters with these `numbers`, each from the `manifest` for its name, and waits
    /// until all are healthy. Those with lower numbers must exist.
    pub async fn create(
        &self,
        numbers: Range<usize>,
        manifest: impl Fn(&str) -> String,
        step: &Step,
    ) -> Result<()> {
        let count = numbers.end;
        let namespaces = |clusters: usize| clusters.div_ceil(CLUSTERS_PER_NAMESPACE);
        for number in namespaces(numbers.start)..namespaces(count) {
            simulated::create_namespace(&self.client, &namespace(number)).await?;
        }
        stream::iter(numbers)
            .map(async |number| {
                let object = serde_yaml::from_str(&manifest(&format!("db-{number}")))?;
                let namespace = namespace(number / CLUSTERS_PER_NAMESPACE);
                let clusters: Api<StandbyCluster> =
                    Api::namespaced(self.client.clone(), &namespace);
                clusters.create(&PostParams::default(), &object).await?;
                Ok::<(), Error>(())
            })
            .buffer_unordered(CONCURRENCY)
            .try_collect::<()>()
            .await?;
        self.wait_until_healthy(count, step).await
    }

    /// Waits until every cluster of this Kubernetes is Ready and has only healthy nodes. The timeout
    /// suits `count` clusters.
    pub async fn wait_until_healthy(&self, count: usize, step: &Step) -> Result<()> {
        let clusters: Api<StandbyCluster> = Api::all(self.client.clone());
        let views: Api<StandbyView> = Api::all(self.client.clone());
        let each = READY_TIMEOUT_EACH * u32::try_from(count).unwrap_or(u32::MAX);
        step.set_length(count as u64);
        let mut reported = 0;
        let polling = async {
            loop {
                let all = clusters.list(&ListParams::default()).await?.items;
                let views = views.list(&ListParams::default()).await?.items;
                let epochs: HashMap<_, _> = views
                    .iter()
                    .map(|view| (view.name_any(), view.spec.epoch))
                    .collect();
                let is_settled = |cluster: &&StandbyCluster| {
                    is_healthy(cluster, epochs.get(&cluster.name_any()))
                };
                let healthy = all.iter().filter(is_settled).count();
                step.inc(healthy.saturating_sub(reported) as u64);
                reported = reported.max(healthy);
                if healthy == all.len() {
                    return Ok(());
                }
                tokio::time::sleep(READY_POLL_INTERVAL).await;
            }
        };
        let limit = READY_TIMEOUT_BASE + each;
        let waited = tokio::time::timeout(limit, polling).await;
        waited.unwrap_or_else(|_| {
            Err(Error::Timeout {
                what: format!("{count} clusters to be healthy"),
                waited: limit,
                last: format!("{reported} are healthy"),
            })
        })
    }
}

/// Whether a cluster is healthy in the `epoch` of its view. A busy operator writes the status late.
fn is_healthy(cluster: &StandbyCluster, epoch: Option<&i64>) -> bool {
    cluster.status.as_ref().is_some_and(|status| {
        let mut conditions = status.conditions.iter();
        conditions.any(|one| one.type_ == "Ready" && one.status == "True")
            && status.epoch.as_ref() == epoch
            && status.nodes.iter().all(|node| node.healthy)
    })
}

fn namespace(number: usize) -> String {
    format!("{NAMESPACE_PREFIX}{number}")
}
