//! The operators are partitioned from all nodes, as by a wrong `NetworkPolicy`. Writes continue,
//! and so do reads once the status reports the partition.

use std::time::Duration;

use standby_e2e::error::Result;
use standby_e2e::faults;
use standby_e2e::product::operator_pods;
use standby_e2e::scene::Scene;
use standby_e2e::workload::reader;

use crate::Stage;

const FOR_US: i64 = 20_000_000;
const GAP_MAX_MS: f64 = 1_000.0;
/// The nodes become unreachable one by one, and kube-proxy applies a second endpoint change a
/// second later.
const READ_GAP_MAX: Duration = Duration::from_secs(3);

pub async fn run(stage: &Stage) -> Result<()> {
    let cluster = &stage.cluster;
    let scene = Scene::open(cluster, &stage.namespace).await?;
    let readers = scene.product.target_of("ro").await?;
    let operators = operator_pods(cluster).await?;
    let mut cuts = Vec::new();
    for node in [
        &scene.product.replica().await?,
        &scene.standby,
        &scene.primary,
    ] {
        cuts.extend(faults::isolate(cluster, node, &operators).await?);
    }
    scene.product.says("Available", "PrimaryOutOfSight").await?;
    let writes = scene.writes_go_on("operators partitioned from all nodes", FOR_US, GAP_MAX_MS);
    reader::beside(&readers, READ_GAP_MAX, writes).await?;
    drop(cuts);
    scene.same_primary().await?;
    scene.close().await.map(drop)
}
