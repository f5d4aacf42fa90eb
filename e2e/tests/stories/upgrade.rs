//! `helm upgrade` brings new operators, and these another node image: every pod is replaced, the primary's last, while writes
//! go on. The image differs by its name only.

use standby_e2e::error::{Result, ensure};
use standby_e2e::parts::repository;
use standby_e2e::product::{OPERATOR_NAMESPACE, RELEASE};
use standby_e2e::scene::Scene;

use crate::Stage;

const IMAGE: &str = "library/standby-node";
/// One switchover, and one standby replaced.
const GAP_MAX_MS: f64 = 5_000.0;

pub async fn run(stage: &Stage) -> Result<()> {
    let cluster = &stage.cluster;
    let mut scene = Scene::open(cluster, &stage.namespace).await?;
    let replica = scene.product.replica().await?;
    let chart = repository().join("charts/standby").display().to_string();
    let image = format!("--set=nodeImage.repository={IMAGE}");
    // Other stories have scaled the operators past Helm.
    let upgrade = [
        "upgrade",
        RELEASE,
        &chart,
        "-n",
        OPERATOR_NAMESPACE,
        "--reset-then-reuse-values",
        "--force-conflicts",
        &image,
    ];
    scene.strike();
    cluster.api.helm(&upgrade).await?;
    scene.rolled(&replica).await?;
    scene.writes_go_on("an upgrade", 0, GAP_MAX_MS).await?;
    let primary = scene.product.primary().await?.spec.unwrap_or_default();
    let runs = primary.containers[0].image.clone().unwrap_or_default();
    ensure(runs.starts_with(IMAGE), || {
        format!("the primary runs {runs}")
    })?;
    scene.close().await.map(drop)
}
