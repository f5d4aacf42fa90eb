//! The API server is killed during a switchover, after the primary has stepped down. Writes pause
//! until it returns, none is lost, and the switchover completes by itself.

use kube::ResourceExt;
use standby_e2e::cluster::control_plane::Program;
use standby_e2e::error::Result;
use standby_e2e::fixture::STALL_US;

use crate::runner::TestEnv;

pub async fn run(env: &TestEnv) -> Result<()> {
    let cluster = &env.cluster;
    let mut fixture = env.fixture().await?;
    fixture.mark_fault();
    let slow = fixture.begin_switchover().await?;
    Program::ApiServer.kill(cluster.layout).await?;
    fixture.wait_for_write_stall(STALL_US).await?;
    cluster.start_program(Program::ApiServer).await?;
    slow.undo();
    fixture
        .wait_for_writes("API server down during a switchover")
        .await?;
    fixture
        .wait_for_primary(Some(&fixture.standby.name_any()))
        .await?;
    fixture.finish().await.map(drop)
}
