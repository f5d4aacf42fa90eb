//! What the tests of slow nodes share.

use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;
use standby_api::v1alpha1::reasons::EventReason;
use standby_e2e::database::Database;
use standby_e2e::error::Result;
use standby_e2e::faults::{Degradation, FaultGuard};
use standby_e2e::fixture::Fixture;
use standby_e2e::limits::FAILOVER_TIMEOUT;
use standby_workload::now_us;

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
