//! The only replica is killed, and then its host loses power. Writes are unaffected, and reads are
//! routed to other nodes.

use std::time::Duration;

use standby_e2e::error::{Result, ensure};
use standby_e2e::faults::{self, host_of};
use standby_e2e::product::NODE_CONTAINER;
use standby_e2e::scene::Scene;
use standby_e2e::workload::reader;

use crate::Stage;

const FOR_US: i64 = 12_000_000;
/// Allows for a leader election, since the host may also run the operator leader.
const READ_GAP_MAX: Duration = Duration::from_secs(9);
const GAP_MAX_MS: f64 = 1_000.0;

pub async fn run(stage: &Stage) -> Result<()> {
    let mut scene = Scene::open(&stage.cluster, &stage.namespace).await?;
    let readers = scene.product.target_of("ro").await?;
    let replica = scene.product.replica().await?;
    scene.strike();
    faults::kill_container(&stage.cluster, &replica, NODE_CONTAINER)?;
    let title = "replica killed";
    let writes = scene.writes_go_on(title, FOR_US, GAP_MAX_MS);
    reader::beside(&readers, READ_GAP_MAX, writes).await?;
    let volumes = |scene: &Scene<'_>| -> Vec<_> {
        scene
            .before
            .nodes
            .iter()
            .map(|row| row.volume.clone())
            .collect()
    };
    let before = volumes(&scene);
    scene.look_again().await?;
    ensure(volumes(&scene) == before, || {
        "the replica got a new volume ID instead of resuming".to_owned()
    })?;
    let replica = scene.product.replica().await?;
    scene.strike();
    host_of(&stage.cluster, &replica)?.power_off().await?;
    let title = "replica's host down";
    let writes = scene.writes_go_on(title, FOR_US, GAP_MAX_MS);
    reader::beside(&readers, READ_GAP_MAX, writes).await?;
    scene.same_primary().await?;
    scene.close().await.map(drop)
}
