//! The standby's volume is rolled back and its host restarts. Its peers notice that it is missing
//! acknowledged entries, and it is resynced (V11). A subsequent failover loses nothing.

use kube::ResourceExt;
use standby_e2e::database::NODE_CONTAINER;
use standby_e2e::error::Result;
use standby_e2e::faults;
use standby_e2e::limits::CLUSTER_READY_TIMEOUT;

use crate::runner::TestEnv;

const WRITES_BETWEEN: usize = 200;

pub async fn run(env: &TestEnv) -> Result<()> {
    let mut fixture = env.fixture().await?;
    let name = fixture.standby.name_any();
    let pvc = fixture.db.pvc(&fixture.standby).await?;
    let copy = faults::snapshot_volume(&env.cluster, &fixture.standby, &pvc).await?;
    fixture.load.wait_for_acks(WRITES_BETWEEN).await?;
    fixture.mark_fault();
    copy.roll_back().await?;
    fixture
        .wait_for_writes("standby's volume rolled back")
        .await?;
    fixture.db.wait_until_healthy(&name).await?;
    fixture.db.wait_until_ready(CLUSTER_READY_TIMEOUT).await?;
    fixture.reset_baseline().await?;

    faults::kill_container(&env.cluster, &fixture.primary, NODE_CONTAINER)?;
    fixture.wait_for_writes("primary killed").await?;
    fixture.finish().await.map(drop)
}
