//! `bench failover`: measures repeated failovers on the local Kubernetes, from the client side and
//! from the status.

use std::collections::BTreeMap;
use std::path::Path;

use serde::Serialize;

use super::{Case, save, select_by_name};
use crate::cargo::Profile;
use crate::cluster::Cluster;
use crate::database::{self, Database};
use crate::error::{Result, ensure};
use crate::failover::{self, Fault};
use crate::operator;
use crate::progress::Progress;
use crate::workload::{Plan, Verdict, Workload};

#[derive(Serialize)]
struct Results {
    cases: Vec<Case>,
    /// Every run in order, for breaking down a long gap.
    runs: Vec<failover::Measurement>,
    /// `None` if the benchmark was aborted.
    verdict: Option<Verdict>,
}

/// Times in milliseconds, by fault and step.
type Times = BTreeMap<String, Vec<f64>>;

fn times(runs: &[failover::Measurement]) -> Times {
    let mut times = Times::new();
    for run in runs {
        let mut note = |what: &str, time_ms: f64| {
            let name = format!("{}/{what}", run.fault);
            times.entry(name).or_default().push(time_ms);
        };
        note("gap", run.gap_ms);
        for (name, after_ms) in &run.steps {
            let after_ms = i32::try_from(*after_ms).unwrap_or(0);
            note(name.trim_end_matches("Ms"), f64::from(after_ms));
        }
    }
    times
}

const FAULTS: [Fault; 5] = [
    Fault::PrimaryKilled,
    Fault::StandbyKilled,
    Fault::Switchover,
    Fault::PrimaryHostGone,
    Fault::LeaderAndPrimaryGone,
];

/// Injects each fault named in `only`, or every fault, `kills` times. After an error the cluster is
/// left in place for debugging.
pub async fn run(number: u8, kills: usize, only: &[String], json: Option<&Path>) -> Result<()> {
    let faults = select_by_name(&FAULTS, |fault| fault.name(), only)?;
    let progress = Progress::new();
    let cluster = Cluster::attach_or_up(number, &progress).await?;
    operator::install(&cluster, 2, Profile::Release, &progress).await?;
    let namespace = cluster.api.namespace("bench-failover").await?;
    let mut runs = Vec::new();
    let outcome = measure(
        &cluster,
        &namespace.name,
        (&faults, kills),
        &mut runs,
        &progress,
    )
    .await;
    let (verdict, broken) = match outcome {
        Ok(verdict) => (Some(verdict), None),
        Err(error) => (None, Some(error)),
    };
    let cases: Vec<Case> = times(&runs)
        .iter()
        .filter_map(|(name, times_ms)| Case::of(name, times_ms))
        .collect();
    for case in &cases {
        progress.println(&format!(
            "{:<40} {:>3} runs  p50 {:>7.0} ms  p99 {:>7.0} ms",
            case.name, case.runs, case.p50_ms, case.p99_ms
        ));
    }
    let results = Results {
        cases,
        runs,
        verdict,
    };
    save(&results, json)?;
    if let Some(error) = broken {
        return Err(error);
    }
    crate::faults::heal(&cluster).await?;
    namespace.remove().await?;
    let clean = results.verdict.as_ref().is_none_or(Verdict::is_clean);
    ensure(clean, || format!("{:?}", results.verdict))
}

async fn measure(
    cluster: &Cluster,
    namespace: &str,
    (faults, kills): (&[&Fault], usize),
    runs: &mut Vec<failover::Measurement>,
    progress: &Progress,
) -> Result<Verdict> {
    let manifest = database::unthrottled_manifest("db");
    let db = Database::apply(cluster, namespace, &manifest).await?;
    let workload = Workload::start(Plan::new(db.target().await?, "bench")).await?;
    for &&fault in faults {
        let step = progress.counted(fault.name());
        step.set_length(u64::try_from(kills).unwrap_or(u64::MAX));
        for _ in 0..kills {
            failover::arrange(&db, fault).await?;
            let (results, _) = failover::measure(&db, &workload, fault).await?;
            failover::heal(&db, &results).await?;
            runs.push(results);
            step.inc(1);
        }
        step.done();
    }
    let (_, verdict) = workload.finish().await?;
    Ok(verdict)
}
