//! A new cluster's pods find no host with enough CPU. The status has the scheduler's message at once,
//! the cluster is stalled after a minute, and a corrected spec starts it.

use std::time::{Duration, Instant};

use serde_json::json;
use standby_api::reasons::ConditionReason;
use standby_e2e::database::{Database, manifest};
use standby_e2e::error::{Result, ensure};
use standby_e2e::limits::CLUSTER_READY_TIMEOUT;
use standby_e2e::load::records::Records;

use crate::runner::TestEnv;

pub const TIMEOUT: Duration = Duration::from_mins(6);
const MESSAGE_TIMEOUT: Duration = Duration::from_secs(45);
/// The operator waits for a minute, and notices that with its next reconcile.
const STALL_TIMEOUT: Duration = Duration::from_secs(90);

pub async fn run(env: &TestEnv) -> Result<()> {
    let text = manifest("db") + "  resources:\n    requests: {cpu: '1000'}\n";
    let began = Instant::now();
    let db = Database::submit(&env.cluster, &env.namespace, &text).await?;
    wait_for_message(&db, ConditionReason::Progressing, MESSAGE_TIMEOUT).await?;
    eprintln!("       named after {} ms", began.elapsed().as_millis());
    wait_for_message(&db, ConditionReason::NodesNotHealthy, STALL_TIMEOUT).await?;
    let waited = began.elapsed();
    eprintln!("       stalled after {} ms", waited.as_millis());
    ensure(waited >= Duration::from_mins(1), || {
        format!("the cluster was stalled after only {waited:?}")
    })?;

    let smaller = json!({"resources": {"requests": {"cpu": "100m"}}});
    db.patch_spec(&smaller).await?;
    db.wait_until_ready(CLUSTER_READY_TIMEOUT).await?;
    db.wait_for_condition("Stalled", ConditionReason::Progressing)
        .await?;
    Records::new(100).write(&db.target().await?, 1).await?;
    Ok(())
}

/// Waits until `Stalled` has `reason` and the scheduler's message.
async fn wait_for_message(
    db: &Database<'_>,
    reason: ConditionReason,
    limit: Duration,
) -> Result<()> {
    let what = format!("Stalled to report {reason} and the lack of CPU");
    db.wait_for_status(&what, limit, |status| {
        let mut conditions = status.conditions.iter();
        let stalled = conditions.find(|condition| condition.type_ == "Stalled");
        let is_reported = stalled.is_some_and(|stalled| {
            stalled.reason == reason.as_str() && stalled.message.contains("Insufficient cpu")
        });
        is_reported
            .then_some(())
            .ok_or_else(|| format!("{stalled:?}"))
    })
    .await
}
