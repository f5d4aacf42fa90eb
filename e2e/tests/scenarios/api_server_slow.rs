//! API writes are too slow for the leader election's lease. An operator acquires a longer lease and
//! fails over a killed primary. Afterwards the lease duration returns to the default.

use k8s_openapi::api::coordination::v1::Lease;
use kube::api::{Api, ListParams};
use standby_e2e::cluster::Cluster;
use standby_e2e::command::until;
use standby_e2e::error::Result;
use standby_e2e::faults;
use standby_e2e::limits::FAILOVER_TIMEOUT;
use standby_e2e::product::{NODE_CONTAINER, OPERATOR_NAMESPACE};
use standby_e2e::scene::Scene;

use crate::Stage;

const WRITE_SECONDS: u8 = 2;
/// The operator's default.
const LEASE_SECONDS: i32 = 3;

pub async fn run(stage: &Stage) -> Result<()> {
    let cluster = &stage.cluster;
    let mut scene = Scene::open(cluster, &stage.namespace).await?;
    let namespaces = [OPERATOR_NAMESPACE, &stage.namespace];
    let slow = faults::delay_api_writes(cluster, &namespaces, WRITE_SECONDS).await?;
    lease_lasts(cluster, |seconds| seconds > LEASE_SECONDS).await?;
    scene.same_primary().await?;
    scene.strike();
    faults::kill_container(cluster, &scene.primary, NODE_CONTAINER)?;
    scene
        .writes_go("failover with a slow API server")
        .await?;
    slow.undo();
    scene.failed_over().await?;
    lease_lasts(cluster, |seconds| seconds == LEASE_SECONDS).await?;
    scene.close().await.map(drop)
}

async fn lease_lasts(cluster: &Cluster, wanted: fn(i32) -> bool) -> Result<()> {
    let leases: Api<Lease> = cluster.api.objects(OPERATOR_NAMESPACE);
    until("the lease duration to change", FAILOVER_TIMEOUT, async || {
        let found = leases.list(&ListParams::default()).await;
        let mut found = found.map_err(|error| error.to_string())?.into_iter();
        match found.find_map(|lease| lease.spec?.lease_duration_seconds) {
            Some(seconds) if wanted(seconds) => Ok(()),
            other => Err(format!("{other:?} seconds")),
        }
    })
    .await
}
