//! `bench overload`: watchers, pages and scans against Standby and etcd, each with three members that
//! the kernel limits to the same memory. Another client's puts and keepalives are timed meanwhile.

mod tenants;

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use serde::Serialize;
use standby_e2e::etcd;
use standby_e2e::paths::cache_directory;
use standby_e2e::programs::{self, Programs};
use standby_e2e::progress::Progress;
use standby_testkit::overload::{Crowd, Pace, Script};
use standby_testkit::{Cgroup, ClusterSpec, LoopbackCluster, connect, peak_mib};
use tokio::time::{sleep, timeout};

use crate::chart::{Row, RowStyle, dot_plot_in};
use crate::{existing_file, failed, node_binary, parse_output_path, percentile, rounded, save};

const PREFIX: &str = "/data/";
const KEYS: usize = 1_500;
const VALUE_BYTES: usize = 8_000;
const LEASE_TTL_S: i64 = 5;
/// A call that fails or takes longer counts as this long.
const CALL_TIMEOUT: Duration = Duration::from_secs(5);
const PAUSE: Duration = Duration::from_millis(10);

/// The options of `bench overload`.
#[derive(clap::Args)]
pub struct Options {
    /// The duration of each case.
    #[arg(long, default_value_t = 15, value_parser = clap::value_parser!(u64).range(1..=600))]
    seconds: u64,
    /// The memory limit of each member, in MiB.
    #[arg(long, default_value_t = 512, value_parser = clap::value_parser!(u64).range(128..=65_536))]
    limit_mib: u64,
    /// In place of the cases, measure what a quiet tenant sees of a noisy one.
    #[arg(long, conflicts_with = "figure")]
    tenants: bool,
    /// The loads of the noisy tenant (comma-separated). Default: all.
    #[arg(
        long,
        value_name = "NAMES",
        value_delimiter = ',',
        requires = "tenants"
    )]
    noises: Vec<tenants::Noise>,
    /// Run this standby-node instead of compiling a release build.
    #[arg(long, value_name = "FILE", value_parser = existing_file)]
    node: Option<PathBuf>,
    /// Write a chart to this file as SVG.
    #[arg(long, value_name = "FILE", value_parser = parse_output_path)]
    figure: Option<PathBuf>,
}

struct Load {
    name: &'static str,
    title: &'static str,
    script: Script,
    pace: Pace,
    clients: usize,
}

fn loads() -> [Load; 3] {
    [
        Load {
            name: "watchers",
            title: "200 slow watchers resume",
            script: Script::watch(PREFIX, 1, 1),
            pace: Pace::Slow,
            clients: 200,
        },
        Load {
            name: "pages",
            title: "200 slow clients read pages of 4 MB",
            script: Script::range(PREFIX, 500, 1),
            pace: Pace::Slow,
            clients: 200,
        },
        Load {
            name: "scans",
            title: "100 clients scan all keys",
            script: Script::range(PREFIX, 0, 1),
            pace: Pace::Greedy,
            clients: 100,
        },
    ]
}

/// A running member of either system.
struct Server {
    url: String,
    pid: Option<u32>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Case {
    name: String,
    kills: u64,
    /// The peak memory of the largest member, without mapped files. A killed member counts as the limit.
    #[serde(rename = "peakMiB")]
    peak_mib: u64,
    p99_ms: f64,
    failed_calls: usize,
    #[serde(rename = "readMiB")]
    read_mib: u64,
}

#[derive(Serialize)]
struct Results {
    cases: Vec<Case>,
}

/// Runs the benchmark.
pub async fn run(options: &Options, json: Option<&Path>) -> standby_e2e::error::Result<()> {
    let progress = Progress::new();
    let programs = programs::build_benchmark(&progress)?;
    let node = node_binary(options.node.as_deref(), &progress).await?;
    if options.tenants {
        let results = Box::pin(tenants::run(&node, &programs, options, &progress)).await;
        return save(&results.map_err(failed("measure the tenants"))?, json);
    }
    let mut cases = Vec::new();
    let mut rows = Vec::new();
    for load in loads() {
        rows.push(Row::heading(load.title));
        for (name, style) in [("Standby", RowStyle::Plain), ("etcd", RowStyle::Baseline)] {
            let node = (style == RowStyle::Plain).then_some(&*node);
            let work = async |members: &[Server], groups: &[Cgroup]| {
                measure(&name.to_lowercase(), members, groups, &load, options).await
            };
            let case = Box::pin(with_members(node, &programs, &[], options, work)).await;
            let case = case.map_err(failed("measure an overload"))?;
            let outcome = match case.kills {
                0 => format!("p99 of {:.0} ms", case.p99_ms),
                kills => format!("{kills} of 3 killed"),
            };
            progress.println(&format!(
                "{:<16} {:>5} MiB, {outcome}",
                case.name, case.peak_mib
            ));
            let peak = f64::from(u32::try_from(case.peak_mib).unwrap_or(u32::MAX));
            let row = Row::new(name.to_owned(), vec![peak]);
            rows.push(Row {
                note: outcome,
                style,
                ..row
            });
            cases.push(case);
        }
    }
    if let Some(figure) = &options.figure {
        let limit = options.limit_mib;
        let title =
            format!("Peak memory under a limit of {limit} MiB, and another client's latency");
        let chart = dot_plot_in("MiB", &title, &rows);
        std::fs::write(figure, chart).map_err(failed("write the chart"))?;
    }
    save(&Results { cases }, json)
}

/// Runs `work` on three new members with `flags`: Standby's if `node` is given, and otherwise etcd's.
async fn with_members<T>(
    node: Option<&Path>,
    programs: &Programs,
    flags: &[String],
    options: &Options,
    work: impl AsyncFnOnce(&[Server], &[Cgroup]) -> Result<T>,
) -> Result<T> {
    let directory = tempfile::tempdir_in(cache_directory())?;
    let groups = (0..3).map(|_| Cgroup::with_memory(options.limit_mib << 20));
    let groups = groups.collect::<Result<Vec<_>>>()?;
    let work = async |members: Vec<Server>| {
        for (group, member) in groups.iter().zip(&members) {
            group.add(member.pid.context("a member has exited")?)?;
        }
        work(&members, &groups).await
    };
    let Some(node) = node else {
        let mut members = etcd::start(programs, directory.path(), 3).await?;
        for member in members.iter_mut().filter(|_| !flags.is_empty()) {
            member.kill().await?;
            member.add_flags(flags);
            member.start()?;
        }
        let running = members.iter().map(|member| Server {
            url: member.url.clone(),
            pid: member.pid(),
        });
        let case = work(running.collect()).await;
        for member in &mut members {
            member.kill().await?;
        }
        return case;
    };
    let limit = format!("--memory-limit={}Mi", options.limit_mib);
    let flags: Vec<_> = flags.iter().chain([&limit]).map(String::as_str).collect();
    let spec = ClusterSpec {
        nodes: 3,
        parent: Some(directory.path()),
        flags: &flags,
        ..ClusterSpec::default()
    };
    let cluster = LoopbackCluster::start_with(node, spec).await?;
    let mut running = vec![Server {
        url: cluster.client_url(0),
        pid: cluster.node(0).pid(),
    }];
    for at in 1..3 {
        cluster.ha_client(at).await?;
        running.push(Server {
            url: cluster.node(at).ha_url(),
            pid: cluster.node(at).pid(),
        });
    }
    work(running).await
}

/// Sends the load to the last two members, as `NAME-ha` would. The timed client uses one of those too.
async fn measure(
    system: &str,
    members: &[Server],
    groups: &[Cgroup],
    load: &Load,
    options: &Options,
) -> Result<Case> {
    let mut client = connect(&members[1].url).await.context("cannot connect")?;
    for key in 0..KEYS {
        let put = client.put(format!("{PREFIX}{key}"), vec![7; VALUE_BYTES], None);
        put.await?;
    }
    let lease = client.lease_grant(LEASE_TTL_S, None).await?.id();
    let (mut keeper, mut renewals) = client.lease_keep_alive(lease).await?;
    let mut crowd = Crowd::default();
    for Server { url, .. } in &members[1..] {
        let address = url.trim_start_matches("http://");
        crowd.add(address, &load.script, load.pace, load.clients / 2);
    }
    let started = Instant::now();
    let mut times_ms = Vec::new();
    let mut failed_calls = 0;
    while started.elapsed().as_secs() < options.seconds {
        let began = Instant::now();
        let call = async {
            if times_ms.len() % 2 == 0 {
                return Ok(client.put("key", "value", None).await.map(drop)?);
            }
            keeper.keep_alive().await?;
            let renewed = renewals.message().await?;
            ensure!(
                renewed.is_some_and(|lease| lease.ttl() > 0),
                "the lease is lost"
            );
            Ok(())
        };
        let succeeded = timeout(CALL_TIMEOUT, call)
            .await
            .is_ok_and(|result| result.is_ok());
        let time = if succeeded {
            began.elapsed()
        } else {
            failed_calls += 1;
            CALL_TIMEOUT
        };
        times_ms.push(time.as_secs_f64() * 1e3);
        sleep(PAUSE).await;
    }
    let kills = groups.iter().map(Cgroup::oom_kills).sum::<Result<u64>>()?;
    let peaks = members.iter().filter_map(|member| member.pid).map(peak_mib);
    let peak_mib = peaks.map(|peak| peak.unwrap_or(options.limit_mib)).max();
    Ok(Case {
        name: format!("{system}-{}", load.name),
        kills,
        peak_mib: peak_mib.unwrap_or_default(),
        p99_ms: rounded(percentile(&times_ms, 99).context("no call was made")?),
        failed_calls,
        read_mib: crowd.received() >> 20,
    })
}
