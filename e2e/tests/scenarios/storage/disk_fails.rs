//! Every write and sync on the primary's volume fails. It stops acknowledging and the standby takes
//! over. Once its disk works again, it rejoins as a replica.

use standby_e2e::error::Result;
use standby_e2e::faults::{self, host_of};

use crate::runner::TestEnv;

pub async fn run(env: &TestEnv) -> Result<()> {
    let cluster = &env.cluster;
    let mut fixture = env.fixture().await?;
    let pvc = fixture.db.pvc(&fixture.primary).await?;
    fixture.mark_fault();
    faults::fail_disk(cluster, &fixture.primary, &pvc).await?;
    fixture.wait_for_failover().await?;
    fixture.wait_for_writes("primary's disk failed").await?;
    // The volume is remounted when the host restarts.
    host_of(cluster, &fixture.primary)?.power_off().await?;
    fixture.finish().await.map(drop)
}
