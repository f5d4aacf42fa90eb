//! The cluster scales from three nodes to four, two and three while writes continue. Further
//! scaling completes even though the primary is killed halfway.

use serde_json::json;
use standby_e2e::error::{Result, ensure};
use standby_e2e::faults;
use standby_e2e::limits::CLUSTER_READY_TIMEOUT;
use standby_e2e::product::NODE_CONTAINER;
use standby_e2e::scene::Scene;

use crate::Stage;

const GAP_MAX_MS: f64 = 5_000.0;

pub async fn run(stage: &Stage) -> Result<()> {
    let mut scene = Scene::open(&stage.cluster, &stage.namespace).await?;
    for (instances, dies) in [
        (4_usize, false),
        (2, false),
        (3, false),
        (5, true),
        (3, true),
    ] {
        scene.look_again().await?;
        scene
            .product
            .change(&json!({ "instances": instances }))
            .await?;
        if dies {
            faults::kill_container(&stage.cluster, &scene.primary, NODE_CONTAINER)?;
        }
        scene
            .product
            .until("the requested number of healthy nodes", CLUSTER_READY_TIMEOUT, |now| {
                let healthy = now.nodes.iter().filter(|node| node.healthy).count();
                if now.nodes.len() == instances && healthy == instances {
                    Ok(())
                } else {
                    Err(format!("{healthy} of {} are healthy", now.nodes.len()))
                }
            })
            .await?;
        let and = if dies { ", primary killed" } else { "" };
        let title = format!("{instances} instances{and}");
        let gap_ms = scene.writes_go(&title).await?;
        ensure(gap_ms < GAP_MAX_MS, || {
            format!("writes paused for {gap_ms:.0} ms")
        })?;
    }
    scene.close().await.map(drop)
}
