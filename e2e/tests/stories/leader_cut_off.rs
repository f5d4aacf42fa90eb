//! The network between pods breaks around the host of the primary and of the leading operator; everybody still reaches the
//! API server, and clients the primary. That leader hears nobody who could take over. It lets the other operator lead, which
//! does.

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
        .writes_go("a leader that is cut off with the primary")
        .await?;
    let now = leading_operator(cluster).await?;
    ensure(now.name_any() != leader.name_any(), || {
        format!("{} still leads", leader.name_any())
    })?;
    drop(cuts);
    scene.close().await.map(drop)
}
