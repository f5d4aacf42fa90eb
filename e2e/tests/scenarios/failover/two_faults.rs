//! The primary fails, and its successor fails between the two views of the failover (V4). The old
//! primary returns, is still in sync, and becomes primary again.

use standby_api::reasons::ConditionReason;
use standby_e2e::database::NODE_CONTAINER;
use standby_e2e::error::{Result, ensure};
use standby_e2e::faults;

use crate::runner::TestEnv;

pub async fn run(env: &TestEnv) -> Result<()> {
    let cluster = &env.cluster;
    let mut fixture = env.fixture().await?;
    fixture.load.tolerate_stopped_server().await?;
    let replica = fixture.db.replica().await?;
    // Without a candidate for synchronous standby, the failover stops halfway.
    let held = faults::stop_container(cluster, &replica, NODE_CONTAINER)?;
    fixture.mark_fault();
    let first = faults::stop_container(cluster, &fixture.primary, NODE_CONTAINER)?;
    fixture
        .db
        .wait_for_condition("Available", ConditionReason::NoSynchronousNode)
        .await?;
    let middle = fixture.db.status().await?;
    ensure(middle.primary != fixture.before.primary, || {
        format!("no node was promoted: {:?}", middle.why)
    })?;
    let second = faults::stop_container(cluster, &fixture.standby, NODE_CONTAINER)?;
    drop((first, held));
    fixture.wait_for_writes("two faults in a row").await?;
    faults::kill_container(cluster, &fixture.standby, NODE_CONTAINER)?;
    second.undo();
    fixture.finish().await.map(drop)
}
