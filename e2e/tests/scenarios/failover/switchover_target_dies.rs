//! The switchover target stops after the primary has stepped down. The old primary resumes, and the
//! request is not revived when the target comes back.

use standby_e2e::database::NODE_CONTAINER;
use standby_e2e::error::{Result, ensure};
use standby_e2e::faults;

use crate::runner::TestEnv;

pub async fn run(env: &TestEnv) -> Result<()> {
    let cluster = &env.cluster;
    let mut fixture = env.fixture().await?;
    let old = fixture.primary_name();
    fixture.mark_fault();
    let slow = fixture.begin_switchover().await?;
    let stopped = faults::stop_container(cluster, &fixture.standby, NODE_CONTAINER)?;
    slow.undo();
    fixture.wait_for_writes("switchover target stopped").await?;
    stopped.undo();
    fixture.reset_baseline().await?;
    ensure(fixture.primary_name() == old, || {
        format!("{old} is no longer primary: {:?}", fixture.before.orders)
    })?;
    fixture.finish().await.map(drop)
}
