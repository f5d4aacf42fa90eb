//! A replica's disk hangs while its process answers: writers do not notice, the status says so, and readers are led away
//! from what stands still.

use standby_e2e::command::until;
use standby_e2e::error::Result;
use standby_e2e::faults;
use standby_e2e::limits::FAILOVER_TIMEOUT;
use standby_e2e::scene::Scene;
use standby_e2e::workload::reader;

use crate::Stage;

const GAP_MAX_MS: f64 = 1_000.0;

pub async fn run(stage: &Stage) -> Result<()> {
    let scene = Scene::open(&stage.cluster, &stage.namespace).await?;
    let product = &scene.product;
    let (replica, readers) = (product.replica().await?, product.target_of("ro").await?);
    let frozen = faults::freeze(&stage.cluster, &replica, &product.claim(&replica).await?).await?;
    product.says("Ready", "NodesNotHealthy").await?;
    let newest = reader::revision(&product.target().await?).await?;
    until(
        "readers to see what is new",
        FAILOVER_TIMEOUT,
        async || match reader::revision(&readers).await {
            Ok(revision) if revision >= newest => Ok(()),
            other => Err(format!("{other:?}")),
        },
    )
    .await?;
    scene
        .writes_go_on("frozen volume of a replica", 0, GAP_MAX_MS)
        .await?;
    frozen.undo();
    scene.close().await.map(drop)
}
