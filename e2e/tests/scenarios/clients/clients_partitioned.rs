//! Only clients are partitioned from the primary. No failover happens, and writes resume when the
//! partition heals.

use standby_e2e::error::Result;
use standby_e2e::faults;
use standby_e2e::fixture::STALL_US;

use crate::runner::TestEnv;

pub async fn run(env: &TestEnv) -> Result<()> {
    let cluster = &env.cluster;
    let mut fixture = env.fixture().await?;
    fixture.mark_fault();
    let port = env.interface.read_write_port();
    let partition = faults::partition_clients(cluster, &fixture.primary, port).await?;
    fixture.wait_for_write_stall(STALL_US).await?;
    partition.undo();
    fixture
        .wait_for_writes("clients partitioned for five seconds")
        .await?;
    fixture.expect_same_primary().await?;
    fixture.finish().await.map(drop)
}
