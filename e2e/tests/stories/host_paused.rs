//! The primary's whole host stands still, and goes on when another node leads. With `reads: Confirmed` no read rests on a
//! clock: what waited in its sockets gets nothing stale.

use standby_e2e::error::Result;
use standby_e2e::faults::{self, host_of};
use standby_e2e::product::sample;
use standby_e2e::scene::Scene;
use standby_e2e::workload::Load;

use crate::Stage;

/// Writes while the old primary answers what has waited.
const WRITES_AFTER: usize = 300;

pub async fn run(stage: &Stage) -> Result<()> {
    let cluster = &stage.cluster;
    let text = sample("db") + "  reads: Confirmed\n";
    let mut scene = Scene::open_with(cluster, &stage.namespace, &text).await?;
    scene.strike();
    let paused = faults::stop_host(host_of(cluster, &scene.primary)?);
    scene.failed_over().await?;
    scene.writes_go("the primary's host is paused").await?;
    paused.undo();
    scene.load.more(WRITES_AFTER).await?;
    scene.close().await.map(drop)
}
