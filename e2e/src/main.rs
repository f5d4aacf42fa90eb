//! The harness's command line. `cargo xtask` checks the machine's prerequisites and then runs it.

use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::Result;
use clap::{Parser, Subcommand};
use standby_e2e::cargo::Profile;
use standby_e2e::cluster::Cluster;
use standby_e2e::error::exit_code;
use standby_e2e::progress::Progress;
use standby_e2e::{conformance, images, programs};

/// A local Kubernetes for trying, testing and measuring Standby.
#[derive(Parser)]
#[command(name = "cargo xtask", bin_name = "cargo xtask")]
struct Arguments {
    /// The number of the local Kubernetes. Clusters with different numbers are independent.
    #[arg(long, global = true, default_value_t = 0, value_parser = clap::value_parser!(u8).range(0..=99))]
    number: u8,
    #[command(subcommand)]
    task: Task,
}

#[derive(Subcommand)]
enum Task {
    /// Start the local Kubernetes, recreating it if it is already running.
    Up,
    /// Remove everything that `up` created.
    Down,
    /// Build the images, and load them if the local Kubernetes is running.
    Images,
    /// Run the published tests of etcd and of Kubernetes' storage layer.
    #[command(override_usage = "cargo xtask conformance etcd [OPTIONS]")]
    ConformanceEtcd(conformance::Options),
    /// Act as the operator of the nodes that one of those tests starts.
    #[command(hide = true)]
    DirectNodes {
        directory: PathBuf,
        names: Vec<String>,
    },
    /// Download or build Helm unless it is cached, and print its path.
    #[command(hide = true)]
    HelmPath,
}

#[tokio::main]
async fn main() -> ExitCode {
    exit_code(Box::pin(run(Arguments::parse())).await)
}

async fn run(arguments: Arguments) -> Result<()> {
    let progress = Progress::new();
    let number = arguments.number;
    match arguments.task {
        Task::Up => {
            let cluster = Cluster::up(number, &progress).await?;
            progress.println(&format!(
                "up: export KUBECONFIG={} PATH={}:$PATH",
                cluster.layout.kubeconfig().display(),
                cluster.layout.bin().display()
            ));
        }
        #[expect(clippy::print_stdout, reason = "xtask reads the path")]
        Task::HelmPath => println!("{}", programs::helm(&progress).await?.display()),
        Task::Down => Cluster::down(number).await?,
        Task::ConformanceEtcd(options) => drop(conformance::run(&options).await?),
        Task::DirectNodes { directory, names } => {
            standby_testkit::direct(&directory, &names).await?;
        }
        Task::Images => {
            let archives = images::build(Profile::Release, &progress).await?;
            if let Ok(cluster) = Cluster::attach(number).await {
                cluster.load(&archives).await?;
            }
            for archive in archives {
                progress.println(&archive.display().to_string());
            }
        }
    }
    Ok(())
}
