//! An autoscaler taints the primary's host for removal. The roles move off it before any eviction.

use standby_e2e::error::Result;
use standby_e2e::faults::host_of;
use standby_e2e::scene::Scene;

use crate::Stage;

const TAINT: &str = "karpenter.sh/disrupted:NoSchedule";
const GAP_MAX_MS: f64 = 5_000.0;

pub async fn run(stage: &Stage) -> Result<()> {
    let api = &stage.cluster.api;
    let scene = Scene::open(&stage.cluster, &stage.namespace).await?;
    let host = host_of(&stage.cluster, &scene.primary)?.node();
    api.kubectl(&["taint", "node", &host, TAINT]).await?;
    let left = scene.product.relieved(&[scene.primary_name()]).await;
    api.kubectl(&["taint", "node", &host, &format!("{TAINT}-")])
        .await?;
    left?;
    scene.writes_go_on("primary's host tainted", 0, GAP_MAX_MS).await?;
    scene.close().await.map(drop)
}
