//! Primaries repeatedly become unresponsive. A pause below the configured threshold is tolerated,
//! and a longer one causes a failover. The next failover is throttled for a while and then proceeds
//! automatically.

use standby_e2e::error::Result;
use standby_e2e::faults;
use standby_e2e::product::{NODE_CONTAINER, sample};
use standby_e2e::scene::Scene;

use crate::Stage;

const SETTINGS: &str = "  failover: {detection: {silenceMinMs: 4000}, limit: {count: 1}}\n";
/// Twice the default silence threshold.
const BORNE_US: i64 = 2_000_000;

pub async fn run(stage: &Stage) -> Result<()> {
    let cluster = &stage.cluster;
    let mut scene = Scene::open_with(cluster, &stage.namespace, &(sample("db") + SETTINGS)).await?;
    let stopped = faults::stop_container(cluster, &scene.primary, NODE_CONTAINER)?;
    scene.writes_wait(BORNE_US).await?;
    stopped.undo();
    scene.writes_go("pause below the threshold").await?;
    scene.same_primary().await?;
    for (title, held_back) in [("pause above the threshold", false), ("throttled failover", true)] {
        scene.look_again().await?;
        let stopped = faults::stop_container(cluster, &scene.primary, NODE_CONTAINER)?;
        if held_back {
            scene.product.says("Available", "HeldBack").await?;
        }
        scene.failed_over().await?;
        scene.writes_go(title).await?;
        stopped.undo();
    }
    scene.close().await.map(drop)
}
