//! `cargo xtask demo --local`: failovers on loopback, without root or Kubernetes. The operator's
//! reconciler makes every decision; this crate only stands in for the API server and the kubelet.

/// Like `println!`, but ignores a closed output, as after `| head`. A panic would abort the demo and
/// leave its nodes running.
macro_rules! show {
    ($($argument:tt)*) => {{
        use std::io::Write as _;
        let _ = writeln!(std::io::stdout(), $($argument)*);
    }};
}

mod cluster;
mod kubelet;
mod operator;
mod zeo;

use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::{Result, bail, ensure};
use clap::{Parser, ValueEnum};
use standby_e2e_base::error::exit_code;
use standby_e2e_base::output::{parse_output_path, save};
use standby_workload::report::EtcdReport;
use standby_workload::{Plan, Target, Workload};
use tokio::signal::unix::{SignalKind, signal};

use crate::cluster::Cluster;

/// Runs three nodes and a relay on loopback, kills the primary, stops the next one, and verifies
/// that no write was lost. Kubernetes is simulated.
#[derive(Parser)]
#[command(
    name = "cargo xtask demo --local",
    bin_name = "cargo xtask demo --local"
)]
struct Arguments {
    /// The protocol to serve, and the kind of client to run.
    #[arg(long, value_enum, ignore_case = true, default_value_t = Interface::Etcd)]
    interface: Interface,
    /// Write the results to this file as JSON.
    #[arg(long, value_name = "FILE", value_parser = parse_output_path)]
    json: Option<PathBuf>,
    /// Keep the cluster running afterwards, until Ctrl-C, and print its address.
    #[arg(long)]
    keep: bool,
    /// How many times to inject both faults.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..))]
    rounds: u32,
}

#[derive(Clone, Copy, ValueEnum)]
enum Interface {
    /// etcd v3.
    Etcd,
    /// ZEO, for ZODB applications.
    Zeo,
}

#[tokio::main]
async fn main() -> ExitCode {
    exit_code(Box::pin(run(&Arguments::parse())).await)
}

async fn run(arguments: &Arguments) -> Result<()> {
    // Returning, rather than dying from a signal, ends the processes and removes their data.
    let interrupted = interruption()?;
    show!(
        "Kubernetes is simulated. The reconciler, three nodes and the relay are real, in an unoptimized build."
    );
    let interface = match arguments.interface {
        Interface::Etcd => standby_testkit::Interface::Etcd,
        Interface::Zeo => standby_testkit::Interface::Zeo,
    };
    let (cluster, mut operator) = Cluster::start(interface).await?;
    let mut verified = false;
    let demo = async {
        cluster.wait_until_healthy().await?;
        match arguments.interface {
            Interface::Etcd => run_etcd(&cluster, arguments).await?,
            Interface::Zeo => run_zeo(&cluster, arguments).await?,
        }
        verified = true;
        if arguments.keep {
            print_how_to_connect(cluster.address(), arguments.interface);
            cluster.print_changes().await?;
        }
        anyhow::Ok(())
    };
    let result = tokio::select! {
        result = demo => result,
        result = operator.run() => result,
        () = interrupted => Ok(()),
    };
    if let Err(error) = result {
        bail!("{error:#}\n{}", cluster.log_tails());
    }
    ensure!(verified, "interrupted before the writes were verified");
    Ok(())
}

fn interruption() -> Result<impl Future<Output = ()>> {
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut terminate = signal(SignalKind::terminate())?;
    let mut hangup = signal(SignalKind::hangup())?;
    Ok(async move {
        tokio::select! {
            _ = interrupt.recv() => {}
            _ = terminate.recv() => {}
            _ = hangup.recv() => {}
        }
    })
}

async fn run_etcd(cluster: &Cluster, arguments: &Arguments) -> Result<()> {
    let mut plan = Plan::new(
        Target::plain(&format!("http://{}", cluster.address())),
        "demo",
    );
    // The relay, not a short timeout, gets the clients to the new primary.
    plan.long_timeouts = true;
    show!(
        "{} etcd clients write through the relay, and one watches",
        plan.writers
    );
    let load = Workload::start(plan).await?;
    let failovers = cluster.inject_faults(&load, arguments.rounds).await?;
    let (_, verdict) = load.finish().await?;
    show!(
        "read back: acknowledged writes {}, lost {}; watch events missed {}, duplicated {}",
        verdict.acknowledged_writes,
        verdict.lost_writes,
        verdict.watch_events_missed,
        verdict.watch_events_doubled,
    );
    let report = EtcdReport::new(failovers, &verdict, verdict.writes_in_doubt);
    save(&report, arguments.json.as_deref())?;
    ensure!(
        verdict.is_clean(),
        "the consistency check failed: {}",
        verdict.examples.join("; ")
    );
    Ok(())
}

async fn run_zeo(cluster: &Cluster, arguments: &Arguments) -> Result<()> {
    show!(
        "{} ZEO clients commit through the relay, and read each other's objects",
        zeo::CLIENTS
    );
    let load = zeo::Commits::start(cluster.address());
    let failovers = cluster.inject_faults(&load, arguments.rounds).await?;
    let report = load.finish(cluster.address(), failovers).await?;
    show!(
        "read back: acknowledged commits {}, lost {}; reads {}, stale {}",
        report.acknowledged_writes,
        report.lost_writes,
        report.reads,
        report.stale_reads
    );
    save(&report, arguments.json.as_deref())?;
    ensure!(report.violations == 0, "the consistency check failed");
    Ok(())
}

fn print_how_to_connect(address: &str, interface: Interface) {
    show!("\nThe cluster stays up, without TLS, at {address}\n");
    match interface {
        Interface::Etcd => show!("  etcdctl --endpoints=http://{address} put greeting hello"),
        Interface::Zeo => show!(
            "  %import ZEO\n  <clientstorage>\n    server {address}\n    blob-dir blob-cache\n  </clientstorage>"
        ),
    }
    show!(
        "\nTry `kill -9 PID`, after which the node restarts, or `kill -STOP PID` and later `kill -CONT PID`.\n\
         Ctrl-C ends the demo and deletes its data.\n"
    );
}
