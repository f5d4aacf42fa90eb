//! The primary's host is drained. A switchover comes first, then the disruption budget allows the
//! eviction. The node rejoins after `uncordon`.

use kube::ResourceExt;
use standby_e2e::error::{Result, ensure};
use standby_e2e::faults::host_of;
use standby_e2e::limits::CLUSTER_READY_TIMEOUT;
use standby_e2e::scene::Scene;

use crate::Stage;

const GAP_MAX_MS: f64 = 5_000.0;

pub async fn run(stage: &Stage) -> Result<()> {
    let api = &stage.cluster.api;
    let mut scene = Scene::open(&stage.cluster, &stage.namespace).await?;
    let name = scene.primary.name_any();
    let node = host_of(&stage.cluster, &scene.primary)?.node();
    scene.strike();
    let drained = scene.product.drain(&node, CLUSTER_READY_TIMEOUT).await;
    let gap_ms = scene.writes_go("primary's host drained").await;
    api.kubectl(&["uncordon", &node]).await?;
    drained?;
    let gap_ms = gap_ms?;
    ensure(gap_ms < GAP_MAX_MS, || {
        format!("writes paused for {gap_ms:.0} ms")
    })?;
    scene.switched_over().await?;
    scene.product.healthy(&name).await?;
    scene.close().await.map(drop)
}
