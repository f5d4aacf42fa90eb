//! A neighbor uses all CPUs beside the standby, the archiver, the leading operator and a sidecar in turn.
//! Each has its default request, and must keep doing its job.

use std::time::{Duration, Instant};

use kube::api::ListParams;
use standby_api::names::LABEL_RELAY_FOR;
use standby_e2e::database::NODE_CONTAINER;
use standby_e2e::error::Result;
use standby_e2e::faults::{self, busy_neighbor, host_of};
use standby_e2e::operator::operator_leader;
use standby_workload::now_us;

use crate::runner::TestEnv;
use crate::support::backups::{self, Store};
use crate::support::relay_client::RelayClient;
use crate::support::relays::{labeled_pod, ready_pod};

pub const TIMEOUT: Duration = Duration::from_mins(10);
const BUSY_US: i64 = 15_000_000;
const GAP_MAX_MS: f64 = 2_000.0;

pub async fn run(env: &TestEnv) -> Result<()> {
    let cluster = &env.cluster;
    let store = Store::start(env).await?;
    let mut fixture = env
        .fixture_with(&(store.sample() + "  relay: {mode: Sidecar}\n"))
        .await?;
    let db = fixture.db.clone();
    backups::wait_until_archiving(&db).await?;

    fixture.mark_fault();
    let neighbor = busy_neighbor(host_of(cluster, &db.standby().await?)?)?;
    fixture
        .expect_steady_writes("beside the standby", BUSY_US, GAP_MAX_MS)
        .await?;
    neighbor.undo();

    let archiver = db.pod("db-backup").await?;
    fixture.mark_fault();
    let neighbor = busy_neighbor(host_of(cluster, &archiver)?)?;
    fixture
        .expect_steady_writes("beside the archiver", BUSY_US, GAP_MAX_MS)
        .await?;
    let began = Instant::now();
    backups::wait_until_restorable(&db).await?;
    eprintln!("       restorable after {:.1?}", began.elapsed());
    neighbor.undo();

    fixture.reset_baseline().await?;
    let neighbor = busy_neighbor(host_of(cluster, &operator_leader(cluster).await?)?)?;
    fixture.mark_fault();
    fixture
        .expect_steady_writes("beside the operator", BUSY_US / 3, GAP_MAX_MS)
        .await?;
    faults::kill_container(cluster, &db.primary().await?, NODE_CONTAINER)?;
    fixture.wait_for_failover().await?;
    fixture.wait_for_writes("with a killed primary").await?;
    neighbor.undo();
    // The history checker allows no other writer.
    fixture.finish().await?;

    let host = host_of(cluster, &db.replica().await?)?;
    let create = format!(
        "echo '{}' | kubectl create -f -",
        labeled_pod(&env.namespace, host)?
    );
    cluster.api.shell(&env.namespace, &create).await?;
    let pod = ready_pod(&db, &ListParams::default().labels(LABEL_RELAY_FOR)).await?;
    let client = RelayClient::in_pod(&db, &pod).await?;
    let since_us = now_us();
    let neighbor = busy_neighbor(host)?;
    while now_us() - since_us < BUSY_US {
        client.wait_for_writes().await?;
    }
    client.pause_since("beside the sidecar", since_us).await?;
    neighbor.undo();
    client.expect_failures(0)?;
    client.finish(&db).await
}
