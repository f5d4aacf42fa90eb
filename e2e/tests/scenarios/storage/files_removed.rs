//! A running primary's files are deleted. It exits instead of writing to unlinked files, the
//! standby takes over, and the node restarts empty and is resynced.

use standby_e2e::error::Result;
use standby_e2e::faults;

use crate::runner::TestEnv;

pub async fn run(env: &TestEnv) -> Result<()> {
    let cluster = &env.cluster;
    let mut fixture = env.fixture().await?;
    let pvc = fixture.db.pvc(&fixture.primary).await?;
    fixture.mark_fault();
    faults::remove_files(cluster, &fixture.primary, &pvc).await?;
    fixture.wait_for_failover().await?;
    fixture.wait_for_writes("primary's files deleted").await?;
    fixture.finish().await.map(drop)
}
