//! API writes are too slow for the leader election's lease. An operator acquires a longer lease and
//! fails over a killed primary. Afterwards the lease duration returns to the default.

use k8s_openapi::api::coordination::v1::Lease;
use kube::api::{Api, ListParams};
use standby_e2e::cluster::Cluster;
use standby_e2e::command::poll_until;
use standby_e2e::database::NODE_CONTAINER;
use standby_e2e::error::Result;
use standby_e2e::faults;
use standby_e2e::limits::FAILOVER_TIMEOUT;
use standby_e2e::operator::OPERATOR_NAMESPACE;

use crate::runner::TestEnv;

const WRITE_SECONDS: u8 = 2;
/// The operator's default.
const LEASE_SECONDS: i32 = 3;

pub async fn run(env: &TestEnv) -> Result<()> {
    let cluster = &env.cluster;
    let mut fixture = env.fixture().await?;
    let namespaces = [OPERATOR_NAMESPACE, &env.namespace];
    let slow = faults::delay_api_writes(cluster, &namespaces, WRITE_SECONDS).await?;
    wait_for_lease_duration(cluster, |seconds| seconds > LEASE_SECONDS).await?;
    fixture.expect_same_primary().await?;
    fixture.mark_fault();
    faults::kill_container(cluster, &fixture.primary, NODE_CONTAINER)?;
    fixture
        .wait_for_writes("failover with a slow API server")
        .await?;
    slow.undo();
    fixture.wait_for_failover().await?;
    wait_for_lease_duration(cluster, |seconds| seconds == LEASE_SECONDS).await?;
    fixture.finish().await.map(drop)
}

async fn wait_for_lease_duration(cluster: &Cluster, wanted: fn(i32) -> bool) -> Result<()> {
    let leases: Api<Lease> = cluster.api.objects(OPERATOR_NAMESPACE);
    poll_until(
        "the lease duration to change",
        FAILOVER_TIMEOUT,
        async || {
            let found = leases.list(&ListParams::default()).await;
            let mut found = found.map_err(|error| error.to_string())?.into_iter();
            match found.find_map(|lease| lease.spec?.lease_duration_seconds) {
                Some(seconds) if wanted(seconds) => Ok(()),
                other => Err(format!("{other:?} seconds")),
            }
        },
    )
    .await
}
