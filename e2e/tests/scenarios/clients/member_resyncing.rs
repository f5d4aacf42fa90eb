//! A replica that resyncs over a slow link keeps no client of the member ports waiting.

use std::time::Duration;

use kube::ResourceExt;
use standby_e2e::error::Result;
use standby_e2e::faults::{self, Delay, host_of};
use standby_e2e::limits::CLUSTER_READY_TIMEOUT;
use standby_e2e::load::records::Records;

use crate::runner::TestEnv;
use crate::support::relay_client::RelayClient;

/// With this delay, the records take longer to copy than writes may pause.
const DELAY: Duration = Duration::from_millis(100);
const RECORD_BYTES: usize = 900_000;
const RECORDS: usize = 160;
const PAUSE_MAX: Duration = Duration::from_secs(2);

pub async fn run(env: &TestEnv) -> Result<()> {
    let cluster = &env.cluster;
    let db = env.relayed_database().await?;
    Records::new(RECORD_BYTES)
        .write(&db.target().await?, RECORDS)
        .await?;
    let replica = db.replica().await?;
    let client = RelayClient::on_host(&db, host_of(cluster, &db.primary().await?)?).await?;
    let delay = Delay {
        min: DELAY,
        max: DELAY,
    };
    let _slow = faults::delay_packets(cluster, host_of(cluster, &replica)?.name, delay).await?;
    let resync = async || {
        let delete = format!("kubectl delete pvc {} --wait=false", replica.name_any());
        cluster.api.shell(&env.namespace, &delete).await?;
        db.wait_for_status("a resync", CLUSTER_READY_TIMEOUT, |status| {
            let is_resyncing = status
                .nodes
                .iter()
                .any(|node| node.reason.contains("is resyncing"));
            is_resyncing
                .then_some(())
                .ok_or_else(|| format!("{:?}", status.nodes))
        })
        .await?;
        db.wait_until_ready(CLUSTER_READY_TIMEOUT).await
    };
    client
        .expect_pause_below(PAUSE_MAX, "resync", resync)
        .await?;
    client.expect_failures(0)?;
    client.finish(&db).await
}
