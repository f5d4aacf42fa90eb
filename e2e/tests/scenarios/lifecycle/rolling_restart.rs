//! A spec change causes a rolling update: replicas restart first, and the primary last, after a
//! switchover.

use serde_json::json;
use standby_e2e::error::{Result, ensure};
use standby_e2e::limits::CLUSTER_READY_TIMEOUT;

use crate::runner::TestEnv;

/// Allows for one switchover and one standby replacement.
const GAP_MAX_MS: f64 = 5_000.0;

pub async fn run(env: &TestEnv) -> Result<()> {
    let mut fixture = env.fixture().await?;
    let replica = fixture.db.replica().await?;
    fixture.mark_fault();
    let memory = json!({"resources": {"requests": {"memory": "65Mi"}}});
    fixture.db.patch_spec(&memory).await?;
    fixture.wait_for_rollout(&replica).await?;
    fixture.db.wait_until_ready(CLUSTER_READY_TIMEOUT).await?;
    let gap_ms = fixture.wait_for_writes("rolling update").await?;
    ensure(gap_ms < GAP_MAX_MS, || {
        format!("writes paused for {gap_ms:.0} ms")
    })?;
    fixture.wait_for_switchover().await?;
    fixture.finish().await.map(drop)
}
