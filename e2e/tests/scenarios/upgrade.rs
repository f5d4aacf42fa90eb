//! `helm upgrade` changes the node image. All pods are replaced, the primary's last, while writes
//! continue. Only the image's name differs.

use standby_e2e::error::{Result, ensure};
use standby_e2e::parts::repository;
use standby_e2e::product::{OPERATOR_NAMESPACE, RELEASE};
use standby_e2e::scene::Scene;

use crate::Stage;

const IMAGE: &str = "library/standby-node";
/// Allows for one switchover and one standby replacement.
const GAP_MAX_MS: f64 = 5_000.0;

pub async fn run(stage: &Stage) -> Result<()> {
    let cluster = &stage.cluster;
    let mut scene = Scene::open(cluster, &stage.namespace).await?;
    let replica = scene.product.replica().await?;
    let chart = repository().join("charts/standby").display().to_string();
    let image = format!("--set=nodeImage.repository={IMAGE}");
    // Other tests have scaled the operator outside Helm, hence `--force-conflicts`.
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
    scene.writes_go_on("upgrade", 0, GAP_MAX_MS).await?;
    let primary = scene.product.primary().await?.spec.unwrap_or_default();
    let runs = primary.containers[0].image.clone().unwrap_or_default();
    ensure(runs.starts_with(IMAGE), || {
        format!("the primary runs {runs}")
    })?;
    scene.close().await.map(drop)
}
