//! What the tests of slow nodes share.

use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;
use standby_api::StandbyClusterStatus;
use standby_api::reasons::EventReason;
use standby_e2e::database::Database;
use standby_e2e::error::{Result, ensure};
use standby_e2e::faults::{Degradation, FaultGuard};
use standby_e2e::fixture::Fixture;
use standby_e2e::interface::Interface;
use standby_e2e::limits::FAILOVER_TIMEOUT;
use standby_e2e::load::checked::CheckedWorkload;
use standby_e2e::load::etcd::CheckedLoad;
use standby_e2e::load::zeo::BankLoad;
use standby_workload::now_us;

use crate::runner::TestEnv;

/// Longer than a slow primary keeps its role.
pub const DURATION_US: i64 = 35_000_000;
/// Below the threshold at which writes count as stuck.
const GAP_MAX_MS: f64 = 3_000.0;

/// Keeps writing for long enough that a slow node would lose its role, and checks that none did.
pub async fn expect_no_move(fixture: &Fixture<'_>, title: &str) -> Result<()> {
    fixture
        .expect_steady_writes(title, DURATION_US, GAP_MAX_MS)
        .await?;
    expect_same_view(&fixture.db, &fixture.before).await
}

pub async fn expect_same_view(db: &Database<'_>, before: &StandbyClusterStatus) -> Result<()> {
    let status = db.status().await?;
    ensure(status.epoch == before.epoch, || {
        format!("the view changed: {status:?}")
    })
}

/// Waits until the condition `kind` is true and names `pod`.
pub async fn wait_until_named(db: &Database<'_>, kind: &str, pod: &Pod) -> Result<()> {
    wait_for_message(db, kind, &pod.name_any()).await
}

/// Waits until the condition `kind` is true and its message contains `text`.
pub async fn wait_for_message(db: &Database<'_>, kind: &str, text: &str) -> Result<()> {
    let message = db.wait_for_status(kind, FAILOVER_TIMEOUT, |status| {
        match status
            .conditions
            .iter()
            .find(|condition| condition.type_ == kind)
        {
            Some(condition) if condition.status == "True" && condition.message.contains(text) => {
                Ok(condition.message.clone())
            }
            other => Err(format!("{other:?}")),
        }
    });
    eprintln!("       {kind}: {}", message.await?);
    Ok(())
}

/// Degrades `pod`, and waits until it is reported and commits no longer wait for it.
pub async fn expect_replacement(
    fixture: &Fixture<'_>,
    pod: &Pod,
    fault: Degradation,
) -> Result<FaultGuard> {
    let db = &fixture.db;
    let fault_us = now_us();
    let guard = fault.inject(db.cluster, pod).await?;
    db.wait_for_demotion(&[pod.name_any()]).await?;
    eprintln!(
        "       {fault:?}: replaced after {} ms",
        (now_us() - fault_us) / 1_000
    );
    db.wait_for_event(EventReason::NodeSlow).await?;
    fixture
        .wait_for_writes("with the slow node as a replica")
        .await?;
    Ok(guard)
}

/// A cluster with one client that writes without pauses.
pub async fn with_one_writer(env: &TestEnv) -> Result<Fixture<'_>> {
    let db = env.database("db").await?;
    // With concurrent writers, the next packet reveals a loss at once, and little time is lost.
    let load: Box<dyn CheckedWorkload> = match env.interface {
        Interface::Etcd => {
            let mut load = CheckedLoad::start(&db).await?;
            load.use_single_client().await;
            Box::new(load)
        }
        Interface::Zeo => Box::new(BankLoad::start_without_pauses(&db, 1).await?),
    };
    Fixture::with_load(db, load).await
}

/// Degrades the primary, which must be named and then switch over.
pub async fn expect_switchover(env: &TestEnv, fault: Degradation, finding: &str) -> Result<()> {
    let fixture = with_one_writer(env).await?;
    let fault = expect_replacement(&fixture, &fixture.primary, fault).await?;
    fixture.wait_for_switchover().await?;
    let failovers = fixture.db.status().await?.failovers;
    ensure(
        failovers
            .iter()
            .any(|failover| failover.reason.contains(finding)),
        || format!("no switchover mentions {finding:?}: {failovers:?}"),
    )?;
    fault.undo();
    fixture.finish().await.map(drop)
}

/// Degrades every node. The primary must keep its role, and `SlowNodes` give `outlook` as the reason.
pub async fn expect_report_only(env: &TestEnv, fault: Degradation, outlook: &str) -> Result<()> {
    let mut fixture = with_one_writer(env).await?;
    let replica = fixture.db.replica().await?;
    let mut faults = Vec::new();
    for pod in [&replica, &fixture.standby, &fixture.primary] {
        faults.push(fault.inject(&env.cluster, pod).await?);
    }
    fixture.mark_fault();
    while now_us() - fixture.fault_us() < DURATION_US {
        fixture.load.wait_for_acks(5).await?;
    }
    wait_for_message(&fixture.db, "SlowNodes", outlook).await?;
    fixture.expect_same_primary().await?;
    drop(faults);
    fixture.finish().await.map(drop)
}
