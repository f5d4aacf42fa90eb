//! Only clients are partitioned from the primary. No failover happens, and writes resume when the
//! partition heals.

use standby_e2e::error::Result;
use standby_e2e::faults;
use standby_e2e::scene::{SILENCE_US, Scene};

use crate::Stage;

pub async fn run(stage: &Stage) -> Result<()> {
    let cluster = &stage.cluster;
    let mut scene = Scene::open(cluster, &stage.namespace).await?;
    scene.strike();
    let cut = faults::part_clients(cluster, &scene.primary).await?;
    scene.writes_wait(SILENCE_US).await?;
    cut.undo();
    scene.writes_go("clients partitioned for five seconds").await?;
    scene.same_primary().await?;
    scene.close().await.map(drop)
}
