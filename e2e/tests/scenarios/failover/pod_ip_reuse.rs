//! A deleted primary's IP is reassigned to a node of another cluster. Certificate name verification
//! keeps peers with the stale address from mistaking it for the old node.

use kube::ResourceExt;
use standby_e2e::command::poll_until;
use standby_e2e::database::Database;
use standby_e2e::error::{Error, Result, ensure};
use standby_e2e::faults::{self, host_of};
use standby_e2e::kubernetes::pod_address;
use standby_e2e::limits::CLUSTER_READY_TIMEOUT;

use crate::runner::TestEnv;

pub async fn run(env: &TestEnv) -> Result<()> {
    let cluster = &env.cluster;
    let mut fixture = env.fixture().await?;
    let other = env.database("other").await?;
    let host = host_of(cluster, &fixture.primary)?;
    let address = pod_address(&fixture.primary)?.to_owned();
    let neighbor = neighbor(&other, &host.node()).await?;

    fixture.mark_fault();
    delete(env, &fixture.primary.name_any()).await?;
    fixture
        .wait_for_writes("primary's pod force-deleted")
        .await?;
    fixture
        .db
        .wait_until_healthy(&fixture.primary_name())
        .await?;
    fixture.reset_baseline().await?;

    // Make the host reassign the old IP.
    faults::next_address(host, &address)?;
    fixture.mark_fault();
    let before = other.pod(&neighbor).await?.uid();
    delete(env, &neighbor).await?;
    // The old pod may still be visible for a moment.
    let what = format!("a new pod {neighbor} with an IP");
    let recreated = poll_until(&what, CLUSTER_READY_TIMEOUT, async || {
        let pod = other.pod(&neighbor).await.map_err(|e| e.to_string())?;
        match pod_address(&pod) {
            Ok(_) if pod.uid() != before => Ok(pod),
            Ok(_) => Err("the old pod still exists".to_owned()),
            Err(error) => Err(error.to_string()),
        }
    })
    .await?;
    ensure(pod_address(&recreated)? == address, || {
        format!(
            "{neighbor} did not get {address}: {:?}",
            pod_address(&recreated)
        )
    })?;
    fixture.wait_for_writes("primary's old IP reused").await?;
    fixture.expect_same_primary().await?;
    other.wait_until_ready(CLUSTER_READY_TIMEOUT).await?;
    fixture.finish().await.map(drop)
}

async fn neighbor(other: &Database<'_>, node: &str) -> Result<String> {
    let status = other.status().await?;
    let row = status
        .nodes
        .iter()
        .find(|row| row.host.as_deref() == Some(node));
    row.map(|row| row.name.clone())
        .ok_or_else(|| Error::Unexpected(format!("{} has no node on {node}", other.name)))
}

async fn delete(env: &TestEnv, pod: &str) -> Result<()> {
    let args = ["delete", "pod", pod, "-n", &env.namespace];
    let at_once = ["--grace-period=0", "--force"];
    let args = [&args[..], &at_once].concat();
    env.cluster.api.kubectl(&args).await.map(drop)
}
