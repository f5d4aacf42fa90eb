//! A deleted `StandbyView` is retained while its cluster exists, and a failover still works.

use standby_e2e::database::NODE_CONTAINER;
use standby_e2e::error::Result;
use standby_e2e::faults;

use crate::runner::TestEnv;

pub async fn run(env: &TestEnv) -> Result<()> {
    let api = &env.cluster.api;
    let mut fixture = env.fixture().await?;
    let view = ["standbyview", "db", "-n", &env.namespace];
    api.kubectl(&[&["delete"], &view[..], &["--wait=false"]].concat())
        .await?;
    fixture.mark_fault();
    faults::kill_container(&env.cluster, &fixture.primary, NODE_CONTAINER)?;
    fixture
        .wait_for_writes("failover with a deleted view")
        .await?;
    fixture.wait_for_failover().await?;
    api.kubectl(&[&["get"], &view[..]].concat()).await?;
    fixture.finish().await.map(drop)
}
