//! No operator hears the primary or its standby, and these hear each other: the status says that it cannot tell, nothing is
//! failed over, and writes go on.

use standby_e2e::error::Result;
use standby_e2e::faults;
use standby_e2e::product::operator_pods;
use standby_e2e::scene::Scene;

use crate::Stage;

/// Longer than a leader bears hearing one host only: the next one must do no harm either.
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
    let title = "operators cut from primary and standby";
    scene.writes_go_on(title, FOR_US, GAP_MAX_MS).await?;
    drop(cuts);
    scene.product.says("Available", "AcceptsWrites").await?;
    scene.same_primary().await?;
    scene.close().await.map(drop)
}
