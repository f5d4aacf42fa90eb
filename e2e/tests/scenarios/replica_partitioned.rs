//! A replica is partitioned from the other nodes. It keeps serving stale reads, the status reports
//! its lag, and it catches up when the partition heals.

use std::time::Duration;

use kube::ResourceExt;
use standby_e2e::error::{Result, ensure};
use standby_e2e::faults;
use standby_e2e::limits::FAILOVER_TIMEOUT;
use standby_e2e::scene::Scene;
use standby_e2e::workload::reader;

use crate::Stage;

const FOR_US: i64 = 10_000_000;
const GAP_MAX_MS: f64 = 1_000.0;
const READ_GAP_MAX: Duration = Duration::from_secs(2);

pub async fn run(stage: &Stage) -> Result<()> {
    let scene = Scene::open(&stage.cluster, &stage.namespace).await?;
    let product = &scene.product;
    let (replica, readers) = (product.replica().await?, product.target_of("ro").await?);
    let others = [scene.primary.clone(), scene.standby.clone()];
    let cut = faults::isolate(&stage.cluster, &replica, &others).await?;
    let writes = scene.writes_go_on("replica partitioned", FOR_US, GAP_MAX_MS);
    reader::beside(&readers, READ_GAP_MAX, writes).await?;

    let newest = reader::revision(&product.target().await?).await?;
    let behind = newest - reader::revision(&readers).await?;
    ensure(behind > 0, || "reads do not reach the replica".to_owned())?;
    product
        .until("the status to report the lag", FAILOVER_TIMEOUT, |now| {
            let row = now.nodes.iter().find(|row| row.name == replica.name_any());
            match row.and_then(|row| row.lag) {
                Some(lag) if lag >= behind => Ok(()),
                lag => Err(format!("the reported lag is {lag:?}, but the replica is {behind} revisions behind")),
            }
        })
        .await?;
    drop(cut);
    scene.same_primary().await?;
    // The history check also verifies that the replica has every revision.
    scene.close().await.map(drop)
}
