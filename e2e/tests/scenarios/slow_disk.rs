//! The standby's disk and then the primary's are throttled. Writes slow down but continue, and no
//! failover happens.

use standby_e2e::error::{Result, ensure};
use standby_e2e::faults;
use standby_e2e::product::NODE_CONTAINER;
use standby_e2e::scene::Scene;
use standby_e2e::workload::{Load, now_us};

use crate::Stage;

/// A disk that was already slow twenty years ago.
const BYTES_PER_SECOND: u64 = 300_000;
const FOR_US: i64 = 10_000_000;
/// Below the threshold at which writes count as stuck.
const GAP_MAX_MS: f64 = 3_000.0;

pub async fn run(stage: &Stage) -> Result<()> {
    let mut scene = Scene::open(&stage.cluster, &stage.namespace).await?;
    for who in ["standby", "primary"] {
        let pod = if who == "primary" {
            &scene.primary
        } else {
            &scene.standby
        };
        let claim = scene.product.claim(pod).await?;
        let before = writes_a_second(&scene).await?;
        let slow = faults::throttle(
            &stage.cluster,
            (pod, NODE_CONTAINER),
            &claim,
            BYTES_PER_SECOND,
        )?;
        let title = format!("{who}'s disk throttled");
        scene.writes_go_on(&title, FOR_US, GAP_MAX_MS).await?;
        let slowed = writes_a_second(&scene).await?;
        ensure(slowed < before, || {
            format!("{slowed} writes a second on the slow disk, {before} before")
        })?;
        scene.same_primary().await?;
        slow.undo();
        scene.look_again().await?;
    }
    scene.close().await.map(drop)
}

async fn writes_a_second(scene: &Scene<'_>) -> Result<i64> {
    const WRITES: u16 = 200;
    let begun = now_us();
    scene.load.more(WRITES.into()).await?;
    Ok(i64::from(WRITES) * 1_000_000 / (now_us() - begun))
}
