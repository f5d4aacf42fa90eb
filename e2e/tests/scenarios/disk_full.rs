//! The primary's volume is full. Writes are rejected without a failover, and resume once space is
//! freed.

use standby_e2e::error::Result;
use standby_e2e::faults;
use standby_e2e::product::sample;
use standby_e2e::scene::Scene;

use crate::Stage;

/// A write gap that machine load cannot explain.
const SILENCE_US: i64 = 2_000_000;

pub async fn run(stage: &Stage) -> Result<()> {
    let text = sample("db");
    let mut scene = Scene::open_with(&stage.cluster, &stage.namespace, &text).await?;
    let claim = scene.product.claim(&scene.primary).await?;
    scene.strike();
    let full = faults::fill(&stage.cluster, &scene.primary, &claim)?;
    scene.writes_wait(SILENCE_US).await?;
    scene.same_primary().await?;
    full.undo();
    scene.writes_go("primary's disk full").await?;
    scene.same_primary().await?;
    scene.close().await.map(drop)
}
