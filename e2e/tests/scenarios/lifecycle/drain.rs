//! The primary's host is drained. A switchover comes first, then the disruption budget allows the
//! eviction. The node rejoins after `uncordon`.

use kube::ResourceExt;
use standby_e2e::error::{Result, ensure};
use standby_e2e::faults::host_of;
use standby_e2e::limits::CLUSTER_READY_TIMEOUT;

use crate::runner::TestEnv;

const GAP_MAX_MS: f64 = 5_000.0;

pub async fn run(env: &TestEnv) -> Result<()> {
    let api = &env.cluster.api;
    let mut fixture = env.fixture().await?;
    let name = fixture.primary.name_any();
    let node = host_of(&env.cluster, &fixture.primary)?.node();
    fixture.mark_fault();
    let drained = fixture.db.drain(&node, CLUSTER_READY_TIMEOUT).await;
    let gap_ms = fixture.wait_for_writes("primary's host drained").await;
    api.kubectl(&["uncordon", &node]).await?;
    drained?;
    let gap_ms = gap_ms?;
    ensure(gap_ms < GAP_MAX_MS, || {
        format!("writes paused for {gap_ms:.0} ms")
    })?;
    fixture.wait_for_switchover().await?;
    fixture.db.wait_until_healthy(&name).await?;
    fixture.finish().await.map(drop)
}
