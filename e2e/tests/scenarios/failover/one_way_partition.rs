//! The primary's host loses first its outgoing traffic, then its incoming traffic. Each causes a
//! failover, and the old primary serves no stale read.

use standby_e2e::error::Result;
use standby_e2e::faults::{self, Direction, host_of};

use crate::runner::TestEnv;

pub async fn run(env: &TestEnv) -> Result<()> {
    let mut fixture = env.fixture().await?;
    for (title, direction) in [
        ("outgoing packets dropped", Direction::Outgoing),
        ("incoming packets dropped", Direction::Incoming),
    ] {
        let host = host_of(&env.cluster, &fixture.primary)?;
        fixture.mark_fault();
        let partition = faults::partition_one_way(&env.cluster, host.name, direction).await?;
        fixture.wait_for_writes(title).await?;
        fixture.wait_for_failover().await?;
        partition.undo();
        fixture.reset_baseline().await?;
    }
    fixture.finish().await.map(drop)
}
