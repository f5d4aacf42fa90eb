//! The leader election Lease is deleted just as the primary stops. An operator becomes leader again
//! and performs the failover.

use standby_e2e::database::NODE_CONTAINER;
use standby_e2e::error::Result;
use standby_e2e::faults;
use standby_e2e::operator::{OPERATOR_NAMESPACE, operator_leader};

use crate::runner::TestEnv;

pub async fn run(env: &TestEnv) -> Result<()> {
    let cluster = &env.cluster;
    let fixture = env.fixture().await?;
    fixture.load.tolerate_stopped_server().await?;
    let delete = [
        "-n",
        OPERATOR_NAMESPACE,
        "delete",
        "lease",
        "--all",
        "--wait=false",
    ];
    cluster.api.kubectl(&delete).await?;
    // SIGSTOP instead of SIGKILL, so that the failure is not detected before the next lease renewal
    // fails.
    let stopped = faults::stop_container(cluster, &fixture.primary, NODE_CONTAINER)?;
    fixture.wait_for_failover().await?;
    fixture
        .wait_for_writes("Lease deleted, primary stopped")
        .await?;
    stopped.undo();
    fixture.finish().await?;
    operator_leader(cluster).await.map(drop)
}
