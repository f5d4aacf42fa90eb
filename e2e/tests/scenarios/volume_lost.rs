//! The standby restarts with an empty volume. It is treated as a new node and resynced.

use kube::ResourceExt;
use standby_e2e::error::{Result, ensure};
use standby_e2e::faults;
use standby_e2e::scene::Scene;

use crate::Stage;

pub async fn run(stage: &Stage) -> Result<()> {
    let mut scene = Scene::open(&stage.cluster, &stage.namespace).await?;
    let name = scene.standby.name_any();
    let claim = scene.product.claim(&scene.standby).await?;
    scene.strike();
    faults::lose_volume(&stage.cluster, &scene.standby, &claim).await?;
    scene.writes_go("standby's volume wiped").await?;
    scene.product.healthy(&name).await?;
    let now = scene.product.status().await?;
    let volume = |status: &standby_api::StandbyClusterStatus| {
        let row = status.nodes.iter().find(|node| node.name == name);
        row.and_then(|node| node.volume.clone())
    };
    ensure(volume(&now) != volume(&scene.before), || {
        format!("{name} still has the volume {:?}", volume(&now))
    })?;
    scene.close().await.map(drop)
}
