//! A slow primary is not failed over: up to 300 ms of network jitter, 500 ms process pauses, and a
//! limit of 20% of a CPU.

use std::time::Duration;

use standby_e2e::error::Result;
use standby_e2e::faults::{self, Delay, host_of};
use standby_e2e::product::NODE_CONTAINER;
use standby_e2e::scene::Scene;
use standby_e2e::workload::Load;

use crate::Stage;

const FOR_US: i64 = 10_000_000;
const PAUSE: Duration = Duration::from_millis(500);
const PAUSES: usize = 5;
const FIFTH: u64 = 200;
/// Allows for one pause or a few throttled CPU periods.
const GAP_MAX_MS: f64 = 3_000.0;
/// A put is delayed four times, by 600 ms on average, and times out after 500 ms, so most puts
/// fail.
const JITTER_GAP_MAX_MS: f64 = 15_000.0;

pub async fn run(stage: &Stage) -> Result<()> {
    let cluster = &stage.cluster;
    let mut scene = Scene::open(cluster, &stage.namespace).await?;
    let host = host_of(cluster, &scene.primary)?;
    let delay = Delay {
        least: Duration::ZERO,
        most: Duration::from_millis(300),
    };
    let jitter = faults::delay_packets(cluster, host.name, delay).await?;
    scene
        .writes_go_on("jitter", FOR_US, JITTER_GAP_MAX_MS)
        .await?;
    scene.same_primary().await?;
    jitter.undo();

    scene.look_again().await?;
    for _ in 0..PAUSES {
        let stopped = faults::stop_container(cluster, &scene.primary, NODE_CONTAINER)?;
        tokio::time::sleep(PAUSE).await;
        stopped.undo();
        scene.load.more(50).await?;
    }
    scene.writes_go("pauses of 500 ms").await?;
    scene.same_primary().await?;

    scene.look_again().await?;
    let starved = faults::starve(cluster, &scene.primary, NODE_CONTAINER, FIFTH)?;
    scene
        .writes_go_on("20% of a CPU", FOR_US, GAP_MAX_MS)
        .await?;
    scene.same_primary().await?;
    starved.undo();
    scene.close().await.map(drop)
}
