//! The primary's whole host is paused, and resumes after a failover. With `reads: Confirmed` no
//! read depends on a clock, so requests queued in its sockets get no stale response.

use standby_e2e::error::Result;
use standby_e2e::faults::{self, host_of};
use standby_e2e::product::sample;
use standby_e2e::scene::Scene;
use standby_e2e::workload::Load;

use crate::Stage;

/// Writes to wait for while the old primary answers its queued requests.
const WRITES_AFTER: usize = 300;

pub async fn run(stage: &Stage) -> Result<()> {
    let cluster = &stage.cluster;
    let text = sample("db") + "  reads: Confirmed\n";
    let mut scene = Scene::open_with(cluster, &stage.namespace, &text).await?;
    scene.strike();
    let paused = faults::stop_host(host_of(cluster, &scene.primary)?);
    scene.failed_over().await?;
    scene.writes_go("primary's host paused").await?;
    paused.undo();
    scene.load.more(WRITES_AFTER).await?;
    scene.close().await.map(drop)
}
