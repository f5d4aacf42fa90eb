//! In manual mode no node is promoted automatically. A condition, an Event and a metric raise the
//! alarm, the status lists the recovery options, and the chosen option works.

use kube::ResourceExt;
use standby_e2e::error::{Result, ensure};
use standby_e2e::faults::{self, host_of};
use standby_e2e::plugin::Plugin;
use standby_e2e::product::sample;
use standby_e2e::scene::{SILENCE_US, Scene};

use crate::Stage;

pub async fn run(stage: &Stage) -> Result<()> {
    let cluster = &stage.cluster;
    let text = sample("db") + "  failover:\n    mode: Manual\n";
    let mut scene = Scene::open_with(cluster, &stage.namespace, &text).await?;
    let claim = scene.product.claim(&scene.primary).await?;
    let frozen = faults::freeze(cluster, &scene.primary, &claim).await?;
    asks_a_person(&scene).await?;
    let options = scene.product.status().await?.options;
    let restart = options.into_iter().find(|one| one.action == "restart");
    let restart = restart.and_then(|one| one.command).unwrap_or_default();
    cluster
        .api
        .shell(&stage.namespace, &format!("{restart} --wait=false"))
        .await?;
    // A process cannot exit while it is blocked on its disk.
    frozen.undo();
    scene.product.replaced(&scene.primary).await?;
    scene.writes_go("primary restarted manually").await?;

    scene.look_again().await?;
    host_of(cluster, &scene.primary)?.power_off().await?;
    asks_a_person(&scene).await?;
    let promote = [
        "promote",
        "db",
        &scene.standby.name_any(),
        "-n",
        &stage.namespace,
    ];
    Plugin::of(cluster)?.text(&promote).await?;
    scene.writes_go("standby promoted manually").await?;
    scene.close().await.map(drop)
}

async fn asks_a_person(scene: &Scene<'_>) -> Result<()> {
    let product = &scene.product;
    product.says("Stalled", "AwaitingPerson").await?;
    product.says("Available", "AwaitingPerson").await?;
    product.tells("ActionNeeded").await?;
    product
        .counts(r#"standby_operator_clusters{condition="Stalled",status="True"}"#)
        .await?;
    scene.writes_wait(SILENCE_US).await?;
    scene.same_primary().await?;
    let options = product.status().await?.options;
    let actions: Vec<&str> = options.iter().map(|one| one.action.as_str()).collect();
    let priced = options.iter().all(|one| {
        !one.cost.is_empty() && one.loses_up_to.is_some() == (one.action == "acceptDataLoss")
    });
    ensure(
        priced && actions == ["promote", "restart", "acceptDataLoss"],
        || format!("unexpected recovery options: {options:?}"),
    )
}
