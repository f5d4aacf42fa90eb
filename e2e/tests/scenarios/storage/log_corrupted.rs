//! The standby's log is corrupted and its host restarts. The node detects the corruption, does not
//! become primary, and is resynced. A subsequent failover loses nothing.

use kube::ResourceExt;
use standby_e2e::database::NODE_CONTAINER;
use standby_e2e::error::Result;
use standby_e2e::faults;
use standby_e2e::limits::CLUSTER_READY_TIMEOUT;

use crate::runner::TestEnv;

pub async fn run(env: &TestEnv) -> Result<()> {
    let cluster = &env.cluster;
    let mut fixture = env.fixture().await?;
    let name = fixture.standby.name_any();
    let pvc = fixture.db.pvc(&fixture.standby).await?;
    fixture.mark_fault();
    faults::flip_bits(cluster, &fixture.standby, &pvc, faults::VolumeFile::Log).await?;
    fixture.wait_for_writes("standby's log corrupted").await?;
    fixture.db.wait_until_healthy(&name).await?;
    fixture.db.wait_until_ready(CLUSTER_READY_TIMEOUT).await?;
    fixture.reset_baseline().await?;

    faults::kill_container(cluster, &fixture.primary, NODE_CONTAINER)?;
    fixture.wait_for_writes("primary killed").await?;
    fixture.finish().await.map(drop)
}
