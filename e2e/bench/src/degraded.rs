//! `bench degraded`: the put rate before and after a node becomes slow, for Standby and for
//! three members of etcd. Both run as pods with the same volumes, and with TLS.

mod etcd_pods;
mod figure;
mod recovery;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use k8s_openapi::api::core::v1::Pod;
use serde::Serialize;
use standby_e2e::cluster::Cluster;
use standby_e2e::database::Database;
use standby_e2e::error::{Error, Result, ensure};
use standby_e2e::failover::WRITES_AROUND;
use standby_e2e::faults::Degradation;
use standby_e2e::operator;
use standby_e2e::progress::Progress;
use standby_workload::{Load, Plan, Target, Workload, now_us};
use tokio::time::sleep;

use self::recovery::{BASELINE_SECONDS, Recovery};
use crate::{parse_output_path, profile, save, select_by_name};

/// The options of `bench degraded`.
#[derive(clap::Args)]
pub struct Options {
    /// Measure only these faults (comma-separated).
    #[arg(long, value_name = "NAMES", value_delimiter = ',')]
    only: Vec<String>,
    /// How long each fault lasts.
    #[arg(long, default_value_t = 40, value_parser = clap::value_parser!(u32).range(10..=600))]
    seconds: u32,
    /// How many times to run each case. The round with the median of slow seconds is reported.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..))]
    rounds: u32,
    /// How many times to run each of etcd's cases, if that differs from --rounds.
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..))]
    etcd_rounds: Option<u32>,
    /// Use the quickly compiling images of the e2e tests instead of release builds.
    #[arg(long)]
    fast: bool,
    /// Write a chart to this file as SVG.
    #[arg(long, value_name = "FILE", value_parser = parse_output_path)]
    figure: Option<PathBuf>,
}

struct Fault {
    /// The names of Standby's case and of etcd's.
    names: [&'static str; 2],
    title: &'static str,
    degradation: Degradation,
    victims: Victims,
    writers: usize,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Victims {
    Follower,
    Primary,
    /// Every node is slow. None would do better than the primary, so that must keep its role.
    All,
}

const FAULTS: [Fault; 7] = [
    Fault {
        names: ["standby-slow-disk", "etcd-follower-slow-disk"],
        title: "Slow disk on the standby, or on a follower",
        degradation: Degradation::SlowDisk,
        victims: Victims::Follower,
        writers: 1,
    },
    Fault {
        names: ["primary-slow-disk", "etcd-leader-slow-disk"],
        title: "Slow disk on the primary, or on the leader",
        degradation: Degradation::SlowDisk,
        victims: Victims::Primary,
        writers: 1,
    },
    Fault {
        names: ["standby-packet-loss", "etcd-follower-packet-loss"],
        title: "5% packet loss at the standby, or at a follower",
        degradation: Degradation::PacketLoss,
        victims: Victims::Follower,
        writers: 1,
    },
    Fault {
        names: ["primary-packet-loss", "etcd-leader-packet-loss"],
        title: "5% packet loss at the primary, or at the leader",
        degradation: Degradation::PacketLoss,
        victims: Victims::Primary,
        writers: 1,
    },
    Fault {
        names: ["primary-cpu-limit", "etcd-leader-cpu-limit"],
        title: "4% of a CPU for the primary or leader, 16 writers",
        degradation: Degradation::CpuLimit,
        victims: Victims::Primary,
        writers: 16,
    },
    Fault {
        names: ["shared-cpu-limit", "etcd-shared-cpu-limit"],
        title: "4% of a CPU for every node, 16 writers",
        degradation: Degradation::CpuLimit,
        victims: Victims::All,
        writers: 16,
    },
    Fault {
        names: ["shared-packet-loss", "etcd-shared-packet-loss"],
        title: "5% packet loss at every host",
        degradation: Degradation::PacketLoss,
        victims: Victims::All,
        writers: 1,
    },
];

#[derive(Default, Serialize)]
#[serde(rename_all = "camelCase")]
struct Results {
    cases: Vec<Recovery>,
    /// The slow seconds of each case's rounds, in ascending order.
    slow_seconds: BTreeMap<&'static str, Vec<usize>>,
}

/// A cluster of either system.
struct Subject {
    /// The endpoint of the primary or leader.
    target: Target,
    primary: Pod,
    /// The other pods. In Standby's case, the synchronous standby comes first.
    followers: Vec<Pod>,
}

/// Runs the benchmark. Each case gets a new cluster, so that the rate limit on role changes does
/// not carry over from an earlier case.
pub async fn run(options: &Options, number: u8, json: Option<&Path>) -> Result<()> {
    let faults = select_by_name(&FAULTS, |fault| fault.names[0], &options.only)?;
    let progress = Progress::new();
    let cluster = Cluster::attach_or_up(number, &progress).await?;
    operator::install(&cluster, 2, profile(options.fast), &progress).await?;
    etcd_pods::load_image(&cluster, &progress).await?;
    let mut results = Results::default();
    for fault in &faults {
        for (name, is_etcd) in fault.names.into_iter().zip([false, true]) {
            let mut rounds = Vec::new();
            let count = options.etcd_rounds.filter(|_| is_etcd);
            for _ in 0..count.unwrap_or(options.rounds) {
                let round = run_case(&cluster, fault, (name, is_etcd), options.seconds);
                let round = Box::pin(round).await?;
                progress.println(&round.to_string());
                rounds.push(round);
            }
            rounds.sort_by_key(|round| round.slow_seconds);
            let slow_seconds = rounds.iter().map(|round| round.slow_seconds).collect();
            results.slow_seconds.insert(name, slow_seconds);
            results.cases.push(rounds.swap_remove(rounds.len() / 2));
            save(&results, json)?;
        }
    }
    if let Some(file) = &options.figure {
        let panels = faults
            .iter()
            .zip(results.cases.chunks(2))
            .filter(|(fault, _)| fault.victims != Victims::All)
            .map(|(fault, cases)| (fault.title, cases));
        std::fs::write(
            file,
            figure::draw(&panels.collect::<Vec<_>>(), options.seconds),
        )
        .map_err(Error::file("write", file))?;
    }
    Ok(())
}

async fn run_case(
    cluster: &Cluster,
    fault: &Fault,
    (name, is_etcd): (&'static str, bool),
    seconds: u32,
) -> Result<Recovery> {
    let namespace = cluster.api.namespace(&format!("bench-{name}")).await?;
    let outcome = async {
        if !is_etcd {
            return Box::pin(measure_standby(cluster, &namespace.name, fault, seconds)).await;
        }
        let subject = etcd_pods::start(cluster, &namespace.name).await?;
        let rates = Box::pin(measure(cluster, subject, fault, seconds)).await?;
        Ok((rates, None))
    }
    .await;
    namespace.remove().await?;
    let (rates, primary_changes) = outcome?;
    let mut case = Recovery::of(name, rates);
    case.primary_changes = primary_changes;
    Ok(case)
}

/// Returns the rates, and how often the primary has changed.
async fn measure_standby(
    cluster: &Cluster,
    namespace: &str,
    fault: &Fault,
    seconds: u32,
) -> Result<(Vec<u32>, Option<usize>)> {
    let db = Database::create(cluster, namespace, "db").await?;
    let subject = Subject {
        target: db.target().await?,
        primary: db.primary().await?,
        followers: vec![db.standby().await?, db.replica().await?],
    };
    let before = db.status().await?.epoch;
    let rates = Box::pin(measure(cluster, subject, fault, seconds)).await?;
    let failovers = db.status().await?.failovers;
    let changes = failovers
        .iter()
        .filter(|failover| Some(failover.epoch) > before);
    Ok((rates, Some(changes.count())))
}

/// Returns the number of acknowledged puts in each second, starting with the baseline.
async fn measure(
    cluster: &Cluster,
    subject: Subject,
    fault: &Fault,
    seconds: u32,
) -> Result<Vec<u32>> {
    let load = Workload::start(Plan {
        writers: fault.writers,
        pause_ms: 0,
        long_timeouts: true,
        ..Plan::new(subject.target, "load")
    })
    .await?;
    load.wait_for_acks(WRITES_AROUND).await?;
    sleep(Duration::from_secs(BASELINE_SECONDS.into())).await;
    let start_us = now_us() - i64::from(BASELINE_SECONDS) * 1_000_000;
    let mut victims = subject.followers;
    match fault.victims {
        Victims::Follower => victims.truncate(1),
        Victims::Primary => victims = vec![subject.primary],
        Victims::All => victims.push(subject.primary),
    }
    let mut guards = Vec::new();
    for victim in &victims {
        guards.push(fault.degradation.inject(cluster, victim).await?);
    }
    sleep(Duration::from_secs(seconds.into())).await;
    drop(guards);
    let (history, verdict) = load.finish().await?;
    ensure(verdict.is_clean(), || format!("{:?}", verdict.examples))?;
    let mut rates = vec![0; (BASELINE_SECONDS + seconds) as usize];
    for put in history.puts.iter().filter(|put| put.revision.is_some()) {
        let second = usize::try_from((put.ended_us - start_us).div_euclid(1_000_000));
        if let Some(rate) = second.ok().and_then(|second| rates.get_mut(second)) {
            *rate += 1;
        }
    }
    Ok(rates)
}
