//! The primary is stopped with SIGSTOP beyond every lease, and resumes after a failover. Requests
//! queued in its sockets get neither a stale read nor an acknowledgment. The pinned clients wait
//! long enough to observe this.

use standby_e2e::error::Result;
use standby_e2e::faults;
use standby_e2e::product::NODE_CONTAINER;
use standby_e2e::scene::Scene;
use standby_e2e::workload::Load;

use crate::Stage;

/// Writes in the new epoch, before and after the old primary resumes.
const WRITES_MEANWHILE: usize = 300;

pub async fn run(stage: &Stage) -> Result<()> {
    let mut scene = Scene::open(&stage.cluster, &stage.namespace).await?;
    scene.strike();
    let stopped = faults::stop_container(&stage.cluster, &scene.primary, NODE_CONTAINER)?;
    scene.writes_go("primary stopped").await?;
    scene.failed_over().await?;
    scene.load.more(WRITES_MEANWHILE).await?;
    stopped.undo();
    scene.load.more(WRITES_MEANWHILE).await?;
    scene.close().await.map(drop)
}
