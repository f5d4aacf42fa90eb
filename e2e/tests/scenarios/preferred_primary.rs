//! A replica is made the preferred primary. The switchover waits while the maintenance window is
//! closed, and happens once the window is removed.

use kube::ResourceExt;
use serde_json::json;
use standby_e2e::error::Result;
use standby_e2e::limits::CLUSTER_READY_TIMEOUT;
use standby_e2e::scene::Scene;

use crate::Stage;

/// Longer than the minute for which the cluster must be healthy first, so that only the window
/// blocks the switchover.
const SETTLED_US: i64 = 65_000_000;
const GAP_MAX_MS: f64 = 2_000.0;

pub async fn run(stage: &Stage) -> Result<()> {
    let cluster = &stage.cluster;
    let mut scene = Scene::open(cluster, &stage.namespace).await?;
    let name = scene.product.replica().await?.name_any();
    let leap_day = json!({"schedule": "0 3 29 2 *", "timeZone": "UTC", "durationMinutes": 10});
    let wish = json!({
        "failover": {"preference": {"nodes": [name]}},
        "maintenance": {"windows": [leap_day]},
    });
    scene.product.change(&wish).await?;
    scene
        .product
        .until("the switchover to wait for the window", CLUSTER_READY_TIMEOUT, |now| {
            let waits = now.next.iter().any(|step| step.why.contains("window"));
            waits.then_some(()).ok_or_else(|| format!("{:?}", now.next))
        })
        .await?;
    scene
        .writes_go_on("maintenance window closed", SETTLED_US, GAP_MAX_MS)
        .await?;
    scene.same_primary().await?;
    scene.strike();
    scene.product.change(&json!({"maintenance": null})).await?;
    scene
        .product
        .until("the switchover", CLUSTER_READY_TIMEOUT, |now| {
            let moved = now.primary.as_ref() == Some(&name);
            moved.then_some(()).ok_or_else(|| format!("{:?}", now.next))
        })
        .await?;
    scene.writes_go("switchover to the preferred node").await?;
    scene.close().await.map(drop)
}
