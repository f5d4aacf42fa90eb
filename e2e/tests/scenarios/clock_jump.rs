//! The wall clocks of the primary, the standby and the operator leader jump by hours in both
//! directions. Writes are unaffected, and a failover still works.

use jiff::Timestamp;
use kube::ResourceExt;
use standby_e2e::error::{Result, ensure};
use standby_e2e::faults;
use standby_e2e::product::{NODE_CONTAINER, OPERATOR_CONTAINER, leading_operator};
use standby_e2e::scene::Scene;

use crate::Stage;

const HOURS: i32 = 3_600;
const FOR_US: i64 = 8_000_000;
const GAP_MAX_MS: f64 = 1_000.0;

pub async fn run(stage: &Stage) -> Result<()> {
    let cluster = &stage.cluster;
    let mut scene = Scene::open(cluster, &stage.namespace).await?;
    let leader = leading_operator(cluster).await?;
    let jumps = [
        faults::jump_clock(cluster, &scene.primary, NODE_CONTAINER, 5 * HOURS)?,
        faults::jump_clock(cluster, &scene.standby, NODE_CONTAINER, -7 * HOURS)?,
        faults::jump_clock(cluster, &leader, OPERATOR_CONTAINER, 3 * HOURS)?,
    ];
    scene.strike();
    let title = "clock jumps";
    scene.writes_go_on(title, FOR_US, GAP_MAX_MS).await?;
    scene.same_primary().await?;

    scene.strike();
    faults::kill_container(cluster, &scene.primary, NODE_CONTAINER)?;
    scene.writes_go("failover with skewed clocks").await?;
    logs_in_the_past(&scene).await?;
    drop(jumps);
    scene.close().await.map(drop)
}

/// Checks that the fault took effect: the newly promoted standby logs timestamps from hours ago.
async fn logs_in_the_past(scene: &Scene<'_>) -> Result<()> {
    let (product, pod) = (&scene.product, scene.standby.name_any());
    let last = ["logs", &pod, "--tail=1", "-n", &product.namespace];
    let line = product.cluster.api.kubectl(&last).await?;
    let said: Option<serde_json::Value> = serde_json::from_str(&line).ok();
    let at = said.and_then(|said| said["timestamp"].as_str()?.parse::<Timestamp>().ok());
    let behind = at.map(|at| Timestamp::now().duration_since(at).as_hours());
    ensure(behind == Some(7), || {
        format!("{pod} is not seven hours behind: {line}")
    })
}
