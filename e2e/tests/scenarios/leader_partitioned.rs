//! The primary and the operator leader are partitioned from all other pods, but not from the API
//! server or from clients. The leader cannot reach any candidate, so it resigns and the other
//! operator performs the failover.

use kube::ResourceExt;
use standby_e2e::error::{Result, ensure};
use standby_e2e::failover::{self, Fault};
use standby_e2e::faults;
use standby_e2e::product::{leading_operator, operator_pods};
use standby_e2e::scene::Scene;

use crate::Stage;

pub async fn run(stage: &Stage) -> Result<()> {
    let cluster = &stage.cluster;
    let mut scene = Scene::open(cluster, &stage.namespace).await?;
    failover::arrange(&scene.product, Fault::LeaderAndPrimaryGone).await?;
    scene.look_again().await?;
    let leader = leading_operator(cluster).await?;
    let mut others = operator_pods(cluster).await?;
    others.retain(|pod| pod.name_any() != leader.name_any());
    others.push(scene.standby.clone());
    others.push(scene.product.replica().await?);
    scene.strike();
    let mut cuts = faults::isolate(cluster, &scene.primary, &others).await?;
    cuts.extend(faults::isolate(cluster, &leader, &others).await?);
    scene.failed_over().await?;
    scene
        .writes_go("primary and operator leader partitioned")
        .await?;
    let now = leading_operator(cluster).await?;
    ensure(now.name_any() != leader.name_any(), || {
        format!("{} is still the leader", leader.name_any())
    })?;
    drop(cuts);
    scene.close().await.map(drop)
}
