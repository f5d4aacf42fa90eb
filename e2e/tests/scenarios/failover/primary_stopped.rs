//! A primary with `reads: Leased` is stopped with SIGSTOP beyond its lease, and resumes after a
//! failover. Requests queued in its sockets get neither a stale read nor an acknowledgment. The pinned
//! clients wait long enough to observe this.

use standby_e2e::database::{NODE_CONTAINER, manifest};
use standby_e2e::error::Result;
use standby_e2e::faults;

use crate::runner::TestEnv;

/// Writes in the new epoch, before and after the old primary resumes.
const WRITES_MEANWHILE: usize = 300;

pub async fn run(env: &TestEnv) -> Result<()> {
    let text = manifest("db") + "  reads: Leased\n";
    let mut fixture = env.fixture_with(&text).await?;
    fixture.load.tolerate_stopped_server().await?;
    fixture.mark_fault();
    let stopped = faults::stop_container(&env.cluster, &fixture.primary, NODE_CONTAINER)?;
    fixture.wait_for_writes("primary stopped").await?;
    fixture.wait_for_failover().await?;
    fixture.load.wait_for_acks(WRITES_MEANWHILE).await?;
    stopped.undo();
    fixture.load.wait_for_acks(WRITES_MEANWHILE).await?;
    fixture.finish().await.map(drop)
}
