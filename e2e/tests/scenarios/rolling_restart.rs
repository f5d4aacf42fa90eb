//! A spec change causes a rolling update: replicas restart first, and the primary last, after a
//! switchover.

use serde_json::json;
use standby_e2e::error::{Result, ensure};
use standby_e2e::limits::CLUSTER_READY_TIMEOUT;
use standby_e2e::scene::Scene;

use crate::Stage;

/// Allows for one switchover and one standby replacement.
const GAP_MAX_MS: f64 = 5_000.0;

pub async fn run(stage: &Stage) -> Result<()> {
    let mut scene = Scene::open(&stage.cluster, &stage.namespace).await?;
    let replica = scene.product.replica().await?;
    scene.strike();
    let memory = json!({"resources": {"requests": {"memory": "65Mi"}}});
    scene.product.change(&memory).await?;
    scene.rolled(&replica).await?;
    scene.product.ready(CLUSTER_READY_TIMEOUT).await?;
    let gap_ms = scene.writes_go("rolling update").await?;
    ensure(gap_ms < GAP_MAX_MS, || {
        format!("writes paused for {gap_ms:.0} ms")
    })?;
    scene.switched_over().await?;
    scene.close().await.map(drop)
}
