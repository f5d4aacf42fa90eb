//! All hosts but the primary's are permanently lost, with their volumes. Writes pause until the
//! administrator deletes their Nodes and a new node is resynced on the remaining host. Once there
//! are other hosts again, the copies move apart, and the primary stays.

use standby_e2e::error::Result;
use standby_e2e::faults::{self, host_of};
use standby_e2e::fixture::STALL_US;
use standby_e2e::operator::pin_operator_to;

use crate::lifecycle::quotas_and_one_host::wait_until_apart;
use crate::runner::TestEnv;
use crate::support::troubleshooting::{HOST_LOST, delete_node};

pub async fn run(env: &TestEnv) -> Result<()> {
    let cluster = &env.cluster;
    let mut fixture = env.fixture().await?;
    pin_operator_to(cluster, host_of(cluster, &fixture.primary)?.name).await?;
    fixture.reset_baseline().await?;
    let lost = [fixture.db.replica().await?, fixture.standby.clone()];
    for pod in &lost {
        host_of(cluster, pod)?.power_off().await?;
    }
    fixture.wait_for_write_stall(STALL_US).await?;
    for pod in &lost {
        delete_node(env, HOST_LOST, pod).await?;
    }
    for pod in &lost {
        fixture.db.wait_for_replacement(pod).await?;
    }
    fixture.wait_for_writes("all other hosts lost").await?;
    fixture.expect_same_primary().await?;

    // A move replaces a node, which must not happen while the checker reads every node's history.
    faults::heal(cluster).await?;
    wait_until_apart(&fixture.db).await?;
    fixture.expect_same_primary().await?;
    fixture.finish().await.map(drop)
}
