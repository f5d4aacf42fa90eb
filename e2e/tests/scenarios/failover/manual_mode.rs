//! In manual mode no node is promoted automatically. A condition, an Event and a metric raise the
//! alarm, the status lists the recovery options, and the chosen option works.

use kube::ResourceExt;
use standby_api::reasons::{EventReason, Phase};
use standby_e2e::database::manifest;
use standby_e2e::error::{Result, ensure};
use standby_e2e::faults::{self, host_of};
use standby_e2e::fixture::{Fixture, STALL_US};
use standby_e2e::plugin::Plugin;

use crate::runner::TestEnv;

pub async fn run(env: &TestEnv) -> Result<()> {
    let cluster = &env.cluster;
    let text = manifest("db") + "  failover:\n    mode: Manual\n";
    let mut fixture = env.fixture_with(&text).await?;
    let pvc = fixture.db.pvc(&fixture.primary).await?;
    let frozen = faults::freeze(cluster, &fixture.primary, &pvc).await?;
    expect_manual_intervention(&fixture).await?;
    let options = fixture.db.status().await?.options;
    let restart = options.into_iter().find(|one| one.action == "restart");
    let restart = restart.and_then(|one| one.command).unwrap_or_default();
    cluster
        .api
        .shell(&env.namespace, &format!("{restart} --wait=false"))
        .await?;
    // A process cannot exit while it is blocked on its disk.
    frozen.undo();
    fixture.db.wait_for_replacement(&fixture.primary).await?;
    fixture
        .wait_for_writes("primary restarted manually")
        .await?;

    fixture.reset_baseline().await?;
    host_of(cluster, &fixture.primary)?.power_off().await?;
    expect_manual_intervention(&fixture).await?;
    let promote = [
        "promote",
        "db",
        &fixture.standby.name_any(),
        "-n",
        &env.namespace,
    ];
    Plugin::of(cluster)?.text(&promote).await?;
    fixture.wait_for_writes("standby promoted manually").await?;
    fixture.finish().await.map(drop)
}

async fn expect_manual_intervention(fixture: &Fixture<'_>) -> Result<()> {
    let db = &fixture.db;
    db.wait_for_condition("Stalled", Phase::AwaitingManualFailover)
        .await?;
    db.wait_for_condition("Available", Phase::AwaitingManualFailover)
        .await?;
    db.wait_for_event(EventReason::ActionNeeded).await?;
    db.wait_for_metric(r#"standby_operator_clusters{condition="Stalled",status="True"}"#)
        .await?;
    fixture.wait_for_write_stall(STALL_US).await?;
    fixture.expect_same_primary().await?;
    let options = db.status().await?.options;
    let actions: Vec<&str> = options.iter().map(|one| one.action.as_str()).collect();
    let costs_stated = options.iter().all(|one| {
        !one.cost.is_empty() && one.loses_up_to.is_some() == (one.action == "acceptDataLoss")
    });
    ensure(
        costs_stated && actions == ["promote", "restart", "acceptDataLoss"],
        || format!("unexpected recovery options: {options:?}"),
    )
}
