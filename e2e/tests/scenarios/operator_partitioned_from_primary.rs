//! The operators are partitioned from the primary, but the standby still reaches it. No failover
//! happens, and writes are unaffected.

use standby_e2e::error::Result;
use standby_e2e::faults;
use standby_e2e::product::operator_pods;
use standby_e2e::scene::Scene;

use crate::Stage;

/// Much longer than the failure detection threshold.
const FOR_US: i64 = 15_000_000;
const GAP_MAX_MS: f64 = 1_000.0;

pub async fn run(stage: &Stage) -> Result<()> {
    let mut scene = Scene::open(&stage.cluster, &stage.namespace).await?;
    let operators = operator_pods(&stage.cluster).await?;
    let cuts = faults::isolate(&stage.cluster, &scene.primary, &operators).await?;
    scene.strike();
    let title = "operators partitioned from the primary";
    scene.writes_go_on(title, FOR_US, GAP_MAX_MS).await?;
    let product = &scene.product;
    product.says("Available", "OnlyOperatorLostPrimary").await?;
    scene.same_primary().await?;
    drop(cuts);
    scene.close().await.map(drop)
}
