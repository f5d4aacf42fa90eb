//! A deleted primary's IP is reassigned to a node of another cluster. Certificate name verification
//! keeps peers with the stale address from mistaking it for the old node.

use kube::ResourceExt;
use standby_e2e::command::until;
use standby_e2e::error::{Error, Result, ensure};
use standby_e2e::faults::{self, host_of, pod_address};
use standby_e2e::limits::CLUSTER_READY_TIMEOUT;
use standby_e2e::product::{Product, sample};
use standby_e2e::scene::Scene;

use crate::Stage;

pub async fn run(stage: &Stage) -> Result<()> {
    let cluster = &stage.cluster;
    let mut scene = Scene::open(cluster, &stage.namespace).await?;
    let other = Product::apply(cluster, &stage.namespace, &sample("other")).await?;
    let host = host_of(cluster, &scene.primary)?;
    let address = pod_address(&scene.primary)?.to_owned();
    let neighbour = neighbour(&other, &host.node()).await?;

    scene.strike();
    delete(stage, &scene.primary.name_any()).await?;
    scene.writes_go("primary's pod force-deleted").await?;
    scene.product.healthy(&scene.primary_name()).await?;
    scene.look_again().await?;

    // Make the host reassign the old IP.
    faults::next_address(host, &address)?;
    scene.strike();
    let before = other.pod(&neighbour).await?.uid();
    delete(stage, &neighbour).await?;
    // The old pod may still be visible for a moment.
    let what = format!("a new pod {neighbour} with an IP");
    let reborn = until(&what, CLUSTER_READY_TIMEOUT, async || {
        let pod = other.pod(&neighbour).await.map_err(|e| e.to_string())?;
        match pod_address(&pod) {
            Ok(_) if pod.uid() != before => Ok(pod),
            Ok(_) => Err("the old pod still exists".to_owned()),
            Err(error) => Err(error.to_string()),
        }
    })
    .await?;
    ensure(pod_address(&reborn)? == address, || {
        format!(
            "{neighbour} did not get {address}: {:?}",
            pod_address(&reborn)
        )
    })?;
    scene.writes_go("primary's old IP reused").await?;
    scene.same_primary().await?;
    other.ready(CLUSTER_READY_TIMEOUT).await?;
    scene.close().await.map(drop)
}

async fn neighbour(other: &Product<'_>, node: &str) -> Result<String> {
    let status = other.status().await?;
    let row = status
        .nodes
        .iter()
        .find(|row| row.host.as_deref() == Some(node));
    row.map(|row| row.name.clone())
        .ok_or_else(|| Error::Wrong(format!("{} has no node on {node}", other.name)))
}

async fn delete(stage: &Stage, pod: &str) -> Result<()> {
    let words = ["delete", "pod", pod, "-n", &stage.namespace];
    let at_once = ["--grace-period=0", "--force"];
    let words = [&words[..], &at_once].concat();
    stage.cluster.api.kubectl(&words).await.map(drop)
}
