//! The primary's disk hangs while its process still answers heartbeats. It is failed over, and
//! rejoins as a follower once its disk works again.

use standby_e2e::error::Result;
use standby_e2e::faults;

use crate::runner::TestEnv;

pub async fn run(env: &TestEnv) -> Result<()> {
    let mut fixture = env.fixture().await?;
    let pvc = fixture.db.pvc(&fixture.primary).await?;
    fixture.mark_fault();
    let frozen = faults::freeze(&env.cluster, &fixture.primary, &pvc).await?;
    fixture.wait_for_writes("primary's volume frozen").await?;
    fixture.wait_for_failover().await?;
    frozen.undo();
    fixture.finish().await.map(drop)
}
