//! The primary's volume is full. Writes are rejected without a failover, and resume once space is
//! freed.

use standby_e2e::database::manifest;
use standby_e2e::error::Result;
use standby_e2e::faults;

use crate::runner::TestEnv;

/// A write gap that machine load cannot explain.
const STALL_US: i64 = 2_000_000;

pub async fn run(env: &TestEnv) -> Result<()> {
    let text = manifest("db");
    let mut fixture = env.fixture_with(&text).await?;
    let pvc = fixture.db.pvc(&fixture.primary).await?;
    fixture.mark_fault();
    let full = faults::fill_disk(&env.cluster, &fixture.primary, &pvc)?;
    fixture.wait_for_write_stall(STALL_US).await?;
    fixture.expect_same_primary().await?;
    full.undo();
    fixture.wait_for_writes("primary's disk full").await?;
    fixture.expect_same_primary().await?;
    fixture.finish().await.map(drop)
}
