//! The primary is partitioned from the other nodes and the operators, but not from clients. The
//! standby takes over. The old primary then serves no linearizable read and acknowledges no write,
//! so there is no split brain.

use standby_e2e::error::Result;
use standby_e2e::faults;
use standby_e2e::operator::operator_pods;

use crate::runner::TestEnv;

/// Writes in the new epoch while the old primary is still unaware of it.
const WRITES_MEANWHILE: usize = 1_000;

pub async fn run(env: &TestEnv) -> Result<()> {
    let cluster = &env.cluster;
    let mut fixture = env.fixture().await?;
    let mut others = operator_pods(cluster).await?;
    others.push(fixture.standby.clone());
    others.push(fixture.db.replica().await?);
    fixture.mark_fault();
    let partitions = faults::isolate(cluster, &fixture.primary, &others).await?;
    fixture.load.wait_for_acks(1).await?;
    fixture.wait_for_failover().await?;
    fixture.wait_for_writes("primary isolated").await?;
    fixture.load.wait_for_acks(WRITES_MEANWHILE).await?;
    drop(partitions);
    fixture.finish().await.map(drop)
}
