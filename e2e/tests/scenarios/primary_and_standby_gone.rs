//! The hosts of the primary and the standby fail at once. The replica is not known to be in sync,
//! so writes pause and the status lists recovery options. When one of the two hosts returns, the
//! cluster recovers by itself.

use kube::ResourceExt as _;
use standby_e2e::error::{Result, ensure};
use standby_e2e::faults::host_of;
use standby_e2e::limits::{CLUSTER_READY_TIMEOUT, FAILOVER_TIMEOUT};
use standby_e2e::product::one_operator_on;
use standby_e2e::scene::Scene;
use standby_e2e::workload::Load;

use crate::Stage;

pub async fn run(stage: &Stage) -> Result<()> {
    let mut scene = Scene::open(&stage.cluster, &stage.namespace).await?;
    let third = host_of(&stage.cluster, &scene.product.replica().await?)?;
    one_operator_on(&stage.cluster, third.name).await?;
    scene.look_again().await?;
    let standby = host_of(&stage.cluster, &scene.standby)?;
    scene.strike();
    host_of(&stage.cluster, &scene.primary)?.power_off().await?;
    standby.power_off().await?;
    scene
        .product
        .until("recovery options in the status", FAILOVER_TIMEOUT, |now| {
            match now.options.as_slice() {
                [] => Err(format!("{:?}: {:?}", now.phase, now.why)),
                _ => Ok(()),
            }
        })
        .await?;
    let before = scene.load.acknowledged();
    standby.power_on().await?;
    // The old primary may have more entries if the standby's disk lost synced writes, so the
    // operator first waits a minute for it.
    let heir = scene.standby.name_any();
    scene
        .product
        .until("the standby to be promoted", CLUSTER_READY_TIMEOUT, |now| {
            (now.primary.as_ref() == Some(&heir))
                .then_some(())
                .ok_or_else(|| format!("{:?}: {:?}", now.phase, now.why))
        })
        .await?;
    scene.writes_go("primary's and standby's hosts down").await?;
    ensure(scene.load.acknowledged() > before, || {
        "nothing was written".to_owned()
    })?;
    scene.close().await.map(drop)
}
