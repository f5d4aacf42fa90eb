//! A replica's disk hangs while its process stays responsive. Writes are unaffected, the status
//! reports it, and reads are routed away from the stale replica.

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
        "reads to return the latest revision",
        FAILOVER_TIMEOUT,
        async || match reader::revision(&readers).await {
            Ok(revision) if revision >= newest => Ok(()),
            other => Err(format!("{other:?}")),
        },
    )
    .await?;
    scene
        .writes_go_on("replica's volume frozen", 0, GAP_MAX_MS)
        .await?;
    frozen.undo();
    scene.close().await.map(drop)
}
