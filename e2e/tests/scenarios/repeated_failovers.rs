//! The primary is killed each time the cluster is Ready, until every node has been primary. No
//! write is lost.

use std::collections::BTreeSet;

use standby_e2e::error::{Result, ensure};
use standby_e2e::faults;
use standby_e2e::product::NODE_CONTAINER;
use standby_e2e::scene::Scene;

use crate::Stage;

/// An upper bound; three nodes rotate much sooner.
const KILLS: usize = 8;

pub async fn run(stage: &Stage) -> Result<()> {
    let mut scene = Scene::open(&stage.cluster, &stage.namespace).await?;
    let mut led = BTreeSet::from([scene.primary_name()]);
    for _ in 0..KILLS {
        faults::kill_container(&stage.cluster, &scene.primary, NODE_CONTAINER)?;
        scene.writes_go("primary killed").await?;
        scene.failed_over().await?;
        for node in &scene.before.nodes {
            scene.product.healthy(&node.name).await?;
        }
        scene.look_again().await?;
        led.insert(scene.primary_name());
        if led.len() == scene.before.nodes.len() {
            break;
        }
    }
    ensure(led.len() == scene.before.nodes.len(), || {
        format!("only {led:?} became primary")
    })?;
    scene.close().await.map(drop)
}
