//! The primary is partitioned from the other nodes and the operators, but not from clients. The
//! standby takes over. The old primary then serves no linearizable read and acknowledges no write,
//! so there is no split brain.

use standby_e2e::error::Result;
use standby_e2e::faults;
use standby_e2e::product::operator_pods;
use standby_e2e::scene::Scene;
use standby_e2e::workload::Load;

use crate::Stage;

/// Writes in the new epoch while the old primary is still unaware of it.
const WRITES_MEANWHILE: usize = 1_000;

pub async fn run(stage: &Stage) -> Result<()> {
    let cluster = &stage.cluster;
    let mut scene = Scene::open(cluster, &stage.namespace).await?;
    let mut others = operator_pods(cluster).await?;
    others.push(scene.standby.clone());
    others.push(scene.product.replica().await?);
    scene.strike();
    let cuts = faults::isolate(cluster, &scene.primary, &others).await?;
    scene.load.more(1).await?;
    scene.failed_over().await?;
    scene.writes_go("primary isolated").await?;
    scene.load.more(WRITES_MEANWHILE).await?;
    drop(cuts);
    scene.close().await.map(drop)
}
