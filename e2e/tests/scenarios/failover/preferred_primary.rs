//! A replica is made the preferred primary. The switchover waits while the maintenance window is
//! closed, and happens once the window is removed.

use kube::ResourceExt;
use serde_json::json;
use standby_e2e::error::Result;
use standby_e2e::limits::CLUSTER_READY_TIMEOUT;

use crate::runner::TestEnv;

/// Longer than the minute for which the cluster must be healthy first, so that only the window
/// blocks the switchover.
const SETTLED_US: i64 = 65_000_000;
const GAP_MAX_MS: f64 = 2_000.0;

pub async fn run(env: &TestEnv) -> Result<()> {
    let mut fixture = env.fixture().await?;
    let name = fixture.db.replica().await?.name_any();
    let leap_day = json!({"schedule": "0 3 29 2 *", "timeZone": "UTC", "durationMinutes": 10});
    let preference = json!({
        "failover": {"preference": {"nodes": [name]}},
        "maintenance": {"windows": [leap_day]},
    });
    fixture.db.patch_spec(&preference).await?;
    fixture
        .db
        .wait_for_status(
            "the switchover to wait for the window",
            CLUSTER_READY_TIMEOUT,
            |now| {
                let waits = now.next.iter().any(|step| step.why.contains("window"));
                waits.then_some(()).ok_or_else(|| format!("{:?}", now.next))
            },
        )
        .await?;
    fixture
        .expect_steady_writes("maintenance window closed", SETTLED_US, GAP_MAX_MS)
        .await?;
    fixture.expect_same_primary().await?;
    fixture.mark_fault();
    fixture.db.patch_spec(&json!({"maintenance": null})).await?;
    fixture
        .db
        .wait_for_status("the switchover", CLUSTER_READY_TIMEOUT, |now| {
            let moved = now.primary.as_ref() == Some(&name);
            moved.then_some(()).ok_or_else(|| format!("{:?}", now.next))
        })
        .await?;
    fixture
        .wait_for_writes("switchover to the preferred node")
        .await?;
    fixture.finish().await.map(drop)
}
