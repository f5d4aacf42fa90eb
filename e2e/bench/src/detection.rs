//! `bench detection`: measures the detection and failover time of real faults, and checks that
//! jitter, pauses and CPU starvation cause no failover.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use serde::Serialize;

use super::false_positives::{self, Outcome};
use super::{Case, chart, save};
use standby_e2e::cluster::Cluster;
use standby_e2e::database::{Database, unthrottled_manifest};
use standby_e2e::error::{Error, Result, ensure};
use standby_e2e::failover::{self, Fault};
use standby_e2e::faults;
use standby_e2e::faults::catalog::FaultKind;
use standby_e2e::operator;
use standby_e2e::progress::Progress;
use standby_workload::{Load, Plan, Workload, now_us};

/// Options of `bench detection`.
pub struct Options {
    /// The number of the local Kubernetes.
    pub number: u8,
    /// How many times to inject each fault.
    pub runs: usize,
    /// The total duration of the false-positive runs, in minutes.
    pub minutes: u64,
    /// Whether to run only the combination of all degraded conditions.
    pub combined: bool,
    /// Whether to use the images of the e2e tests.
    pub fast: bool,
    /// Where to write the results as JSON.
    pub json: Option<PathBuf>,
    /// Where to write the chart as SVG.
    pub figure: Option<PathBuf>,
}

/// The faults that must cause a failover.
const REAL_FAULTS: [FaultKind; 6] = [
    FaultKind::PrimaryKilled,
    FaultKind::PrimaryHostGone,
    FaultKind::PrimaryStopped,
    FaultKind::PrimaryEgressDropped,
    FaultKind::PrimaryIngressDropped,
    FaultKind::PrimaryFrozen,
];
/// Writes to acknowledge before and after a fault, so that the gap has two ends.
const WRITES_AROUND: usize = 200;

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Results {
    cases: Vec<Case>,
    /// The result of each false-positive run.
    #[serde(rename = "borne")]
    tolerated: Vec<Outcome>,
}

/// Runs the benchmark.
pub async fn run(options: &Options) -> Result<()> {
    let progress = Progress::new();
    let cluster = Cluster::attach_or_up(options.number, &progress).await?;
    operator::install(&cluster, 2, crate::profile(options.fast), &progress).await?;
    let namespace = cluster.api.namespace("bench-detection").await?;
    let outcome = measure(&cluster, &namespace.name, options, &progress).await;
    faults::heal(&cluster).await?;
    namespace.remove().await?;
    let times = outcome?;
    let cases = times
        .iter()
        .filter_map(|(name, times_ms)| Case::of(name, times_ms));
    let mut results = Results {
        cases: cases.collect(),
        tolerated: Vec::new(),
    };
    for case in &results.cases {
        progress.println(&format!(
            "{:<32} {:>3} runs  p50 {:>7.0} ms  p99 {:>7.0} ms",
            case.name, case.runs, case.p50_ms, case.p99_ms
        ));
    }
    save(&results, options.json.as_deref())?;
    if let Some(file) = &options.figure {
        let rows = times
            .into_iter()
            .map(|(name, times_ms)| chart::Row::new(name, times_ms));
        let svg = chart::dot_plot(
            "Time from the fault to its detection, and until writes resume",
            &rows.collect::<Vec<_>>(),
        );
        std::fs::write(file, svg).map_err(Error::file("write", file))?;
    }
    let count = if options.combined {
        1
    } else {
        false_positives::COUNT
    };
    let each = Duration::from_mins(options.minutes) / count;
    for one in false_positives::ALL
        .iter()
        .take(count as usize)
        .filter(|_| !each.is_zero())
    {
        let step = progress.step(one.name);
        let tolerated = one.run(&cluster, each).await?;
        step.done();
        progress.println(&tolerated.to_string());
        results.tolerated.push(tolerated);
        save(&results, options.json.as_deref())?;
    }
    let failovers: usize = results.tolerated.iter().map(|one| one.failovers).sum();
    ensure(failovers == 0, || {
        format!("{failovers} failovers of a healthy primary")
    })
}

/// Returns the measured times in milliseconds, by fault and step.
async fn measure(
    cluster: &Cluster,
    namespace: &str,
    options: &Options,
    progress: &Progress,
) -> Result<Vec<(String, Vec<f64>)>> {
    let db = Database::apply(cluster, namespace, &unthrottled_manifest("db")).await?;
    let load = Workload::start(Plan::new(db.target().await?, "detect")).await?;
    let mut times: BTreeMap<String, Vec<f64>> = BTreeMap::new();
    let mut names = Vec::new();
    for kind in REAL_FAULTS {
        let step = progress.counted(kind.name());
        step.set_length(u64::try_from(options.runs).unwrap_or(u64::MAX));
        for _ in 0..options.runs {
            for (what, time_ms) in once(&db, &load, kind).await? {
                let name = format!("{}: {what}", kind.name());
                if !times.contains_key(&name) {
                    names.push(name.clone());
                }
                times.entry(name).or_default().push(time_ms);
            }
            step.inc(1);
        }
        step.done();
    }
    let (_, verdict) = load.finish().await?;
    ensure(verdict.is_clean(), || format!("{:?}", verdict.examples))?;
    let ordered = names.into_iter().map(|name| {
        let found = times.remove(&name).unwrap_or_default();
        (name, found)
    });
    Ok(ordered.collect())
}

async fn once(
    db: &Database<'_>,
    load: &Workload,
    kind: FaultKind,
) -> Result<Vec<(&'static str, f64)>> {
    // Keep the primary off the operator leader's host, or the times would include a leader
    // election.
    failover::arrange(db, Fault::PrimaryHostGone).await?;
    load.wait_for_acks(WRITES_AROUND).await?;
    let status = db.status().await?;
    let from = status.primary.unwrap_or_default();
    let at_us = now_us();
    let guards = kind.inject(db).await?;
    let failover = db
        .wait_for_failover_after(status.epoch.unwrap_or(0))
        .await?;
    load.wait_for_acks(WRITES_AROUND).await?;
    let gap_ms = load.longest_gap(at_us).map_or(0.0, |gap| gap.millis());
    drop(guards);
    faults::heal(db.cluster).await?;
    db.wait_until_healthy(&from).await?;
    let noticed_us = failover.time.0.as_microsecond() - at_us;
    let detected_us = noticed_us + failover.steps.detected_ms.unwrap_or(0) * 1000;
    let millis = |micros: i64| f64::from(u32::try_from(micros.max(0)).unwrap_or(u32::MAX)) / 1000.0;
    Ok(vec![
        ("detected", millis(detected_us)),
        ("writes go", gap_ms),
    ])
}
