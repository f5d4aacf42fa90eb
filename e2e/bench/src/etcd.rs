//! `bench etcd`: runs etcd's load generator alternately against a primary with a synchronous
//! standby and against a three-member etcd. Both run on loopback, without TLS, with data on disk.
//! [`scale`] has the loads that measure one process, and [`deployed`] those on the recommended deployment.
//!
//! Keys have 8 bytes and values 256. Each figure is the median of the rounds.

mod auth;
pub mod deployed;
pub(crate) mod json;
pub(crate) mod scale;
mod standard;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use serde::Serialize;
use standby_testkit::LoopbackCluster;
use tokio::process::Command;

use super::rounds::{Report, Rounds};
use super::{Case, failed, percentile, save, select_by_name};
use standby_e2e::command;
use standby_e2e::error::{Error, Result, ensure};
use standby_e2e::etcd;
use standby_e2e::limits::COMMAND_TIMEOUT;
use standby_e2e::paths::cache_directory;
use standby_e2e::programs::{self, Programs};
use standby_e2e::progress::Progress;

/// The default number of rounds. The median is reported.
pub const ROUNDS: usize = 3;
/// The smallest `--size`. Some loads also run at a tenth of it.
pub const SIZE_MIN: i64 = 20;

const PUT_100: &str = "--conns=100 --clients=100 put --total=150000 --key-size=8 --val-size=256 \
                       --key-space-size=100000";
const PUT_100_AUTH: &str = "put-100-auth";

/// The name and load generator arguments of each workload.
const LOADS: &[(&str, &str)] = &[
    (
        "put-1",
        "--conns=1 --clients=1 put --total=6000 --key-size=8 --val-size=256 \
      --key-space-size=100000",
    ),
    ("put-100", PUT_100),
    (PUT_100_AUTH, PUT_100),
    (json::NAME, ""),
    (
        "put-1000",
        "--conns=100 --clients=1000 put --total=200000 --key-size=8 --val-size=256 \
      --key-space-size=100000",
    ),
    (
        "put-8k",
        "--conns=100 --clients=100 put --total=20000 --key-size=8 --val-size=8192 \
      --key-space-size=100000",
    ),
    (
        "range-1",
        "--conns=1 --clients=1 range range-key --total=20000",
    ),
    (
        "range-100",
        "--conns=100 --clients=100 range range-key --total=200000",
    ),
    (
        "txn-put-100",
        "--conns=100 --clients=100 txn-put --total=40000 --txn-ops=4 --key-size=8 \
      --val-size=256 --key-space-size=100000",
    ),
    (
        "watch-latency",
        "watch-latency --streams=10 --watchers-per-stream=10 --put-total=500 \
      --put-rate=100",
    ),
];

#[derive(Default, Serialize)]
struct Results {
    /// Standby's throughput divided by etcd's. For watch latency and the loads at scale, etcd's
    /// figure divided by Standby's.
    ratios: BTreeMap<String, f64>,
    cases: Vec<Case>,
    per_second: BTreeMap<String, f64>,
    /// The throughput of every round, to show the spread.
    per_second_by_round: BTreeMap<String, Vec<f64>>,
    /// The figures of the loads at scale.
    scale: BTreeMap<String, f64>,
    /// The rounds of the loads on the recommended deployment.
    deployed: BTreeMap<&'static str, Rounds>,
}

/// Runs the workloads named in `only`, or all of them, `rounds` times. Without `node`, it compiles a
/// release build. `size` replaces the default size of the loads at scale.
pub async fn run(
    only: &[String],
    (rounds, size): (usize, Option<u32>),
    node: Option<PathBuf>,
    options: &deployed::Options,
    json: Option<&Path>,
) -> Result<()> {
    let names = LOADS.iter().map(|(name, _)| *name);
    let names = names.chain(deployed::loads().map(|load| load.name));
    let names: Vec<&str> = names
        .chain(scale::LOADS.iter().map(|load| load.name))
        .collect();
    let names = select_by_name(&names, |name| *name, only)?;
    let loads: Vec<_> = LOADS
        .iter()
        .filter(|(name, _)| names.contains(&name))
        .collect();
    let at_scale = scale::LOADS
        .iter()
        .filter(|load| names.contains(&&load.name));
    let at_scale: Vec<_> = at_scale.copied().collect();
    let progress = Progress::new();
    let programs = programs::build_benchmark(&progress)?;
    let node = crate::node_binary(node.as_deref(), &progress).await?;
    let directory = cache_directory().join(format!("bench-{}", std::process::id()));
    std::fs::create_dir_all(&directory).map_err(Error::file("create", &directory))?;
    let outcome: Result<Results> = async {
        let mut results = if loads.is_empty() {
            Results::default()
        } else {
            let splits_http = !options.etcd_shared_port;
            measure(
                &programs,
                &node,
                &directory,
                splits_http,
                &loads,
                rounds,
                &progress,
            )
            .await?
        };
        let bench = deployed::Bench {
            options,
            programs: &programs,
            node: &node,
            directory: &directory,
            progress: &progress,
        };
        for load in deployed::loads().filter(|load| names.contains(&&load.name)) {
            let measured = Box::pin(bench.measure(&load, rounds)).await;
            let measured = measured.map_err(failed("measure the recommended deployment"))?;
            results.ratios.extend(load.ratios(&measured));
            results.deployed.insert(load.name, measured);
        }
        let paths = (&*node, &*programs.path("etcd"), &*directory);
        let scaled = scale::measure(paths, (&at_scale, rounds, size), &progress).await?;
        results.ratios.extend(scaled.ratios);
        results.scale = scaled.figures;
        Ok(results)
    }
    .await;
    std::fs::remove_dir_all(&directory).map_err(Error::file("remove", &directory))?;
    let results = outcome?;
    for (name, ratio) in &results.ratios {
        progress.println(&format!("{name:<24} {ratio:>6.2} times etcd"));
    }
    save(&results, json)
}

async fn measure(
    programs: &Programs,
    node: &Path,
    directory: &Path,
    splits_http: bool,
    loads: &[&(&'static str, &str)],
    rounds: usize,
    progress: &Progress,
) -> Result<Results> {
    let program = programs.path("etcd");
    let members = etcd::start_with(programs, &program, directory, 3, None, splits_http).await?;
    let gateways: Vec<&str> = members
        .iter()
        .map(|member| member.http_url.as_str())
        .collect();
    let theirs: Vec<&str> = members.iter().map(|member| member.url.as_str()).collect();
    let theirs = theirs.join(",");
    let pair = LoopbackCluster::start(node, 2, Some(directory))
        .await
        .map_err(|error| {
            Error::Unexpected(format!("cannot start two nodes on loopback: {error:#}"))
        })?;
    let ours = pair.client_url(0);
    let step = progress.counted("etcd's load generator");
    step.set_length(u64::try_from(rounds * loads.len() * 2).unwrap_or(u64::MAX));
    let mut report: BTreeMap<(&str, &str), Vec<Report>> = BTreeMap::new();
    for round in 0..rounds {
        for (name, load) in loads {
            let mut sides = [("standby", &ours), ("etcd", &theirs)];
            // Alternate the order: the second run finds warmer caches, or a fuller disk.
            if round % 2 == 1 {
                sides.reverse();
            }
            for (side, endpoints) in sides {
                step.set_message(&format!("{name} on {side}"));
                let measured = match *name {
                    json::NAME if side == "etcd" => json::once(&gateways.join(",")).await?,
                    json::NAME => json::once(endpoints).await?,
                    PUT_100_AUTH => Box::pin(auth::once_as_user(programs, endpoints, load)).await?,
                    _ => once(programs, endpoints, load).await?,
                };
                report.entry((name, side)).or_default().push(measured);
                step.inc(1);
            }
        }
    }
    step.done();
    Ok(summarize(&report))
}

fn summarize(report: &BTreeMap<(&str, &str), Vec<Report>>) -> Results {
    let mut results = Results::default();
    let median = |key: &(&str, &str), of: fn(&Report) -> f64| {
        let values: Vec<f64> = report.get(key)?.iter().map(of).collect();
        percentile(&values, 50)
    };
    for (key @ (name, side), rounds) in report {
        let full = format!("{side}/{name}");
        let by_round = rounds.iter().map(|report| report.per_second).collect();
        results.per_second_by_round.insert(full.clone(), by_round);
        if let Some(per_second) = median(key, |report| report.per_second) {
            results.per_second.insert(full.clone(), per_second);
        }
        let times = median(key, |report| report.p50_ms).zip(median(key, |report| report.p99_ms));
        if let Some((p50_ms, p99_ms)) = times {
            results.cases.push(Case {
                name: full,
                runs: rounds.len(),
                p50_ms,
                p99_ms,
            });
        }
        let ours = (*name, "standby");
        let theirs = (*name, "etcd");
        let ratio = if *name == "watch-latency" {
            median(&theirs, |report| report.p50_ms).zip(median(&ours, |report| report.p50_ms))
        } else {
            median(&ours, |report| report.per_second)
                .zip(median(&theirs, |report| report.per_second))
        };
        if let Some((above, below)) = ratio {
            results.ratios.insert((*name).to_owned(), above / below);
        }
    }
    results
}

/// Runs the load generator with the arguments in `load`.
pub(super) async fn once(programs: &Programs, endpoints: &str, load: &str) -> Result<Report> {
    let plain = endpoints.replace("http://", "");
    let program: PathBuf = programs.path("benchmark");
    let mut command = Command::new(program);
    command.arg(format!("--endpoints={plain}"));
    if plain.contains(',') {
        // This favors etcd: a follower would have to forward every write.
        command.arg("--target-leader");
    }
    generate(command, load).await
}

async fn generate(command: Command, load: &str) -> Result<Report> {
    let (report, failures) = generate_with_failures(command, load).await?;
    ensure(failures.is_empty(), || {
        format!("requests failed: {}", failures.join("; "))
    })?;
    Ok(report)
}

/// Returns the report of the requests that succeeded, and a line for each error of the others.
async fn generate_with_failures(mut command: Command, load: &str) -> Result<(Report, Vec<String>)> {
    command.args(load.split_whitespace());
    let text = command::output(command, COMMAND_TIMEOUT * 10).await?;
    let report = parse(&text).ok_or_else(|| {
        Error::Unexpected(format!("cannot parse the load generator's output: {text}"))
    })?;
    Ok((report, parse_failures(&text)))
}

/// The lines of every error distribution, each with a count and an error.
fn parse_failures(text: &str) -> Vec<String> {
    let sections = text.split("Error distribution:\n").skip(1);
    sections
        .flat_map(|section| section.lines().take_while(|line| !line.is_empty()))
        .map(|line| line.trim().to_owned())
        .collect()
}

/// Parses the load generator's output. A mix prints a report each for reads and writes. Their rates
/// are added, and the percentiles are those of the more frequent kind.
fn parse(text: &str) -> Option<Report> {
    let Some((reads, writes)) = text.split_once("Total Write Ops") else {
        return parse_last(text);
    };
    let reports: Vec<Report> = [reads, writes].into_iter().filter_map(parse_last).collect();
    let most = reports
        .iter()
        .max_by(|a, b| a.per_second.total_cmp(&b.per_second))?;
    Some(Report {
        per_second: reports.iter().map(|report| report.per_second).sum(),
        ..*most
    })
}

/// Parses the last report. Watch workloads print one for the setup first.
fn parse_last(text: &str) -> Option<Report> {
    let find = |start: &str, end: &str| {
        let lines = text
            .lines()
            .map(str::trim)
            .filter_map(|line| line.strip_prefix(start));
        lines
            .filter_map(|rest| rest.trim().trim_end_matches(end).trim().parse::<f64>().ok())
            .next_back()
    };
    Some(Report {
        per_second: find("Requests/sec:", "")?,
        p50_ms: find("50% in", "secs.")? * 1000.0,
        p99_ms: find("99% in", "secs.")? * 1000.0,
    })
}

#[cfg(test)]
mod tests;
