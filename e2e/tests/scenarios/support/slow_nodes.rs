//! What the tests of slow nodes share.

use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;
use standby_api::v1alpha1::StandbyClusterStatus;
use standby_api::v1alpha1::reasons::EventReason;
use standby_e2e::database::Database;
use standby_e2e::error::{Result, ensure};
use standby_e2e::faults::{Degradation, FaultGuard};
use standby_e2e::fixture::Fixture;
use standby_e2e::limits::FAILOVER_TIMEOUT;
use standby_workload::now_us;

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
    let message = db.wait_for_status(kind, FAILOVER_TIMEOUT, |status| {
        match status.conditions.iter().find(|it| it.type_ == kind) {
            Some(it) if it.status == "True" && it.message.contains(&pod.name_any()) => {
                Ok(it.message.clone())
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
    let (db, fault_us) = (&fixture.db, now_us());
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
