//! A switchover is requested to the best node and then to a named one. Writes pause only briefly,
//! and a request for a past epoch is ignored.

use kube::ResourceExt;
use standby_api::names::SWITCHOVER_ANY;
use standby_e2e::error::{Result, ensure};
use standby_e2e::scene::Scene;
use standby_e2e::workload::Load;

use crate::Stage;

/// A generous bound; `bench failover` measures the real gap.
const GAP_MAX_MS: f64 = 2_000.0;

pub async fn run(stage: &Stage) -> Result<()> {
    let mut scene = Scene::open(&stage.cluster, &stage.namespace).await?;
    let first = scene.epoch();
    scene.strike();
    scene
        .product
        .order_switchover(SWITCHOVER_ANY, first)
        .await?;
    scene.led_by(None).await?;
    let gap_ms = scene.writes_go("switchover to the best node").await?;
    ensure(gap_ms < GAP_MAX_MS, || {
        format!("writes paused for {gap_ms:.0} ms")
    })?;

    scene.look_again().await?;
    let target = scene.standby.name_any();
    scene
        .product
        .order_switchover(&target, scene.epoch())
        .await?;
    scene.led_by(Some(&target)).await?;
    scene.writes_go("switchover to a named node").await?;

    scene.look_again().await?;
    scene
        .product
        .order_switchover(SWITCHOVER_ANY, first)
        .await?;
    scene.load.more(400).await?;
    scene.same_primary().await?;
    scene.close().await.map(drop)
}
