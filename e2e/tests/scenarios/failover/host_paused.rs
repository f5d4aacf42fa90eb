//! The primary's whole host is paused, and resumes after a failover. By default no
//! read depends on a clock, so requests queued in its sockets get no stale response.

use standby_e2e::error::Result;
use standby_e2e::faults::{self, host_of};

use crate::runner::TestEnv;

/// Writes to wait for while the old primary answers its queued requests.
const WRITES_AFTER: usize = 300;

pub async fn run(env: &TestEnv) -> Result<()> {
    let cluster = &env.cluster;
    let mut fixture = env.fixture().await?;
    fixture.load.tolerate_stopped_server().await?;
    fixture.mark_fault();
    let paused = faults::stop_host(host_of(cluster, &fixture.primary)?);
    fixture.wait_for_failover().await?;
    fixture.wait_for_writes("primary's host paused").await?;
    paused.undo();
    fixture.load.wait_for_acks(WRITES_AFTER).await?;
    fixture.finish().await.map(drop)
}
