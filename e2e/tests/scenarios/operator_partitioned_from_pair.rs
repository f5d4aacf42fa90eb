//! The operators are partitioned from the primary and the standby, which still reach each other.
//! The status reports the primary as unreachable, no failover happens, and writes continue.

use standby_e2e::error::Result;
use standby_e2e::faults;
use standby_e2e::product::operator_pods;
use standby_e2e::scene::Scene;

use crate::Stage;

/// Long enough for a leader that reaches only one host to resign, so that its successor is tested
/// too.
const FOR_US: i64 = 20_000_000;
const GAP_MAX_MS: f64 = 1_000.0;

pub async fn run(stage: &Stage) -> Result<()> {
    let cluster = &stage.cluster;
    let mut scene = Scene::open(cluster, &stage.namespace).await?;
    let operators = operator_pods(cluster).await?;
    let mut cuts = faults::isolate(cluster, &scene.primary, &operators).await?;
    cuts.extend(faults::isolate(cluster, &scene.standby, &operators).await?);
    scene.strike();
    scene.product.says("Available", "PrimaryOutOfSight").await?;
    let title = "operators partitioned from primary and standby";
    scene.writes_go_on(title, FOR_US, GAP_MAX_MS).await?;
    drop(cuts);
    scene.product.says("Available", "AcceptsWrites").await?;
    scene.same_primary().await?;
    scene.close().await.map(drop)
}
