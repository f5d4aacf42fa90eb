//! The replica restarts with a clone of the standby's volume, so two nodes have the same volume ID.
//! The clone is not trusted to be in sync, and ends up as a separate, caught-up node.

use kube::ResourceExt;
use standby_e2e::database::NODE_CONTAINER;
use standby_e2e::error::Result;
use standby_e2e::faults;
use standby_e2e::limits::CLUSTER_READY_TIMEOUT;

use crate::runner::TestEnv;

const WRITES_BETWEEN: usize = 200;

pub async fn run(env: &TestEnv) -> Result<()> {
    let cluster = &env.cluster;
    let mut fixture = env.fixture().await?;
    let replica = fixture.db.replica().await?;
    let name = replica.name_any();
    let from = fixture.db.pvc(&fixture.standby).await?;
    let to = fixture.db.pvc(&replica).await?;
    let copy = faults::snapshot_volume(cluster, &fixture.standby, &from).await?;
    fixture.load.wait_for_acks(WRITES_BETWEEN).await?;
    fixture.mark_fault();
    copy.clone_onto(cluster, &replica, &to).await?;
    fixture
        .wait_for_writes("replica has a clone of the standby's volume")
        .await?;
    fixture.db.wait_until_healthy(&name).await?;
    fixture.db.wait_until_ready(CLUSTER_READY_TIMEOUT).await?;
    fixture.reset_baseline().await?;

    faults::kill_container(cluster, &fixture.primary, NODE_CONTAINER)?;
    fixture.wait_for_writes("primary killed").await?;
    fixture.finish().await.map(drop)
}
