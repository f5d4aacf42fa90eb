//! The parts that need the real operator and Service, on the local Kubernetes.

use std::process::Stdio;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use k8s_openapi::api::core::v1::Service;
use serde::Serialize;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::Child;

use super::maintenance::{self, Upload};
use super::{Setup, failed, load, servers};
use crate::bench::percentile;
use crate::cargo::Profile;
use crate::cluster::Cluster;
use crate::database::{self, Database};
use crate::error::{Error, Result, ensure};
use crate::failover::{self, Fault};
use crate::interface::Interface;
use crate::operator;
use crate::workload::{Gap, Load};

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
        + "  tls:\n    client: Disabled\n";
    let db = Database::apply(
        &cluster,
        &namespace.name,
        &Interface::Zeo.select_in(&manifest),
    )
    .await?;
    let service: Service = cluster.api.objects(&namespace.name).get("db-rw").await?;
    let ip = service.spec.and_then(|spec| spec.cluster_ip);
    let ip = ip.ok_or_else(|| Error::Unexpected("db-rw has no address".to_owned()))?;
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
    with_database(setup, async |db, address| {
        let writer = Writer::start(&address)?;
        let mut runs = Vec::new();
        for _ in 0..setup.options.kills {
            let (run, _) = failover::measure(db, &writer, Fault::PrimaryKilled).await?;
            failover::heal(db, &run).await?;
            runs.push(run);
        }
        let ascending = writer.commits().is_sorted_by(|one, next| one.1 < next.1);
        ensure(ascending, || "an acknowledged commit was lost".to_owned())?;
        let gaps_ms: Vec<f64> = runs.iter().map(|run| run.gap_ms).collect();
        Ok(Outage {
            p50_ms: percentile(&gaps_ms, 50),
            max_ms: percentile(&gaps_ms, 100),
            runs,
        })
    })
    .await
}

/// A running `writer.py`, which is killed on drop.
struct Writer {
    _child: Child,
    /// The time and the written number of each acknowledged commit.
    commits: Arc<Mutex<Vec<(i64, u64)>>>,
}

impl Writer {
    fn start(address: &str) -> Result<Self> {
        let mut python = servers::python("writer.py")?;
        python.arg(address).stdin(Stdio::null());
        python.stdout(Stdio::piped()).kill_on_drop(true);
        let mut child = python.spawn().map_err(failed("start the Python client"))?;
        let mut lines = BufReader::new(child.stdout.take().expect("stdout is piped")).lines();
        let commits = Arc::new(Mutex::new(Vec::new()));
        let shared = commits.clone();
        tokio::spawn(async move {
            while let Ok(Some(line)) = lines.next_line().await {
                let fields = line.split_once(' ');
                let commit =
                    fields.and_then(|(at, number)| at.parse().ok().zip(number.parse().ok()));
                shared
                    .lock()
                    .unwrap_or_else(PoisonError::into_inner)
                    .extend(commit);
            }
        });
        Ok(Self {
            _child: child,
            commits,
        })
    }

    fn commits(&self) -> MutexGuard<'_, Vec<(i64, u64)>> {
        self.commits.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Load for Writer {
    fn acknowledged(&self) -> usize {
        self.commits().len()
    }

    fn last_acknowledged_us(&self) -> i64 {
        self.commits().last().map_or(0, |(at_us, _)| *at_us)
    }

    fn longest_gap(&self, since_us: i64) -> Option<Gap> {
        let times_us: Vec<i64> = self.commits().iter().map(|(at_us, _)| *at_us).collect();
        Gap::longest(&times_us, since_us)
    }
}
