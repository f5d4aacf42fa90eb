//! The parts that need the real operator and Service, on the local Kubernetes.

use serde::Serialize;

use super::maintenance::{self, Upload};
use super::{Setup, load};
use crate::percentile;
use standby_e2e::cargo::Profile;
use standby_e2e::cluster::Cluster;
use standby_e2e::cluster::layout::HOSTS;
use standby_e2e::database::{self, Database};
use standby_e2e::error::{Result, ensure};
use standby_e2e::failover::{self, Fault};
use standby_e2e::interface::Interface;
use standby_e2e::load::zeo::Counter;
use standby_e2e::operator;

/// Calls `measure` with a new three-node cluster and the address of its read-write Service. After
/// an error the cluster is left in place for debugging.
async fn with_database<T>(
    setup: &Setup<'_>,
    measure: impl AsyncFnOnce(&Database<'_>, String) -> Result<T>,
) -> Result<T> {
    let cluster = Cluster::attach_or_up(setup.number, setup.progress).await?;
    operator::install(&cluster, 2, Profile::Release, setup.progress).await?;
    let namespace = cluster.api.namespace("bench-zeo").await?;
    let manifest = database::unthrottled_manifest("db").replace("size: 1Gi", "size: 8Gi")
        + database::PLAINTEXT;
    let db = Database::apply(
        &cluster,
        &namespace.name,
        &Interface::Zeo.select_in(&manifest),
    )
    .await?;
    let ip = db.service_address("rw").await?;
    let figures = measure(&db, format!("{ip}:8100")).await?;
    namespace.remove().await?;
    Ok(figures)
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub struct LargeTransaction {
    #[serde(flatten)]
    upload: Upload,
    epoch_before: Option<i64>,
    epoch_after: Option<i64>,
}

/// Fails if the operator changes the view during a large transaction.
pub async fn large_transaction(setup: &Setup<'_>) -> Result<LargeTransaction> {
    with_database(setup, async |db, address| {
        let epoch_before = db.status().await?.epoch;
        let upload = maintenance::upload(setup, &load::Database::new(address)).await?;
        // The status follows a view change with a delay.
        tokio::time::sleep(setup.round()).await;
        let epoch_after = db.status().await?.epoch;
        ensure(epoch_after == epoch_before, || {
            format!("the epoch changed from {epoch_before:?} to {epoch_after:?}")
        })?;
        Ok(LargeTransaction {
            upload,
            epoch_before,
            epoch_after,
        })
    })
    .await
}

/// The longest time without an acknowledged commit after each SIGKILL of the primary.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Outage {
    p50_ms: Option<f64>,
    max_ms: Option<f64>,
    runs: Vec<failover::Measurement>,
}

pub async fn outage(setup: &Setup<'_>) -> Result<Outage> {
    with_database(setup, async |db, _| {
        let host = db.cluster.layout.node_name(HOSTS[0]);
        let writer = Counter::start(db, "rw", &host).await?;
        let mut runs = Vec::new();
        for _ in 0..setup.options.kills {
            let (run, _) = failover::measure(db, &writer, Fault::PrimaryKilled).await?;
            failover::heal(db, &run).await?;
            runs.push(run);
        }
        ensure(writer.lost() == 0, || {
            "an acknowledged commit was lost".to_owned()
        })?;
        let gaps_ms: Vec<f64> = runs.iter().map(|run| run.gap_ms).collect();
        Ok(Outage {
            p50_ms: percentile(&gaps_ms, 50),
            max_ms: percentile(&gaps_ms, 100),
            runs,
        })
    })
    .await
}
