//! The demo: installs Standby, writes continuously, kills the primary, then its host, and shows
//! that no write was lost. It uses only what a user has: the chart, `kubectl` and a stock client
//! with default settings, which connects through the relay.

mod etcd;
mod zeo;

use std::path::PathBuf;

use kube::ResourceExt;

use standby_e2e::cargo::Profile;
use standby_e2e::cluster::Cluster;
use standby_e2e::cluster::host::Host;
use standby_e2e::database::{self, Database};
use standby_e2e::error::{Error, Result, ensure};
use standby_e2e::failover::{self, Fault, Measurement};
use standby_e2e::interface::Interface;
use standby_e2e::kubernetes::Kubernetes;
use standby_e2e::limits::CLUSTER_READY_TIMEOUT;
use standby_e2e::operator::{self, operator_leader};
use standby_e2e::progress::Progress;
use standby_e2e::{faults, images, plugin};
use standby_workload::Load;

/// Options of the demo.
#[derive(Clone, Debug)]
pub struct Options {
    /// The number of the local Kubernetes.
    pub number: u8,
    /// The interface to demonstrate.
    pub interface: Interface,
    /// Where to write the results as JSON.
    pub json: Option<PathBuf>,
    /// Whether to reuse a running local Kubernetes.
    pub keep: bool,
    /// How many times to inject both faults.
    pub rounds: u32,
}

const NAMESPACE: &str = "default";

/// Runs the demo. Fails if a write was lost or a client saw something that it should not have.
pub async fn run(options: &Options) -> Result<()> {
    let progress = Progress::new();
    // First, so that an idle Kubernetes takes no CPU time from the compiler.
    images::build(Profile::Demo, &progress).await?;
    let cluster = if options.keep {
        Cluster::attach_or_up(options.number, &progress).await?
    } else {
        Cluster::up(options.number, &progress).await?
    };
    operator::install(&cluster, 2, Profile::Demo, &progress).await?;

    let name = name(options.interface);
    let manifest = manifest(options);
    progress.println(&format!("$ kubectl apply -f - <<YAML\n{manifest}YAML"));
    let step = progress.step(&format!(
        "kubectl wait --for=condition=Ready standbycluster/{name}"
    ));
    let db = Database::apply(&cluster, NAMESPACE, &manifest).await?;
    wait_by_kubectl(&cluster.api, name).await?;
    db.wait_for_relays().await?;
    step.done();
    show(&cluster, &progress).await?;

    // The first round loses the primary and then the standby's host, and so spares this one.
    let host = faults::host_of(&cluster, &db.replica().await?)?.node();
    let problems = match options.interface {
        Interface::Etcd => etcd::run(&db, &host, options, &progress).await?,
        Interface::Zeo => zeo::run(&db, &host, options, &progress).await?,
    };
    print_next_steps(&cluster, name, &progress);
    ensure(problems.is_empty(), || {
        format!("the consistency check failed: {}", problems.join("; "))
    })
}

/// The cluster's name. It depends on the interface, so that both demos can share a Kubernetes.
fn name(interface: Interface) -> &'static str {
    match interface {
        Interface::Etcd => "demo",
        Interface::Zeo => "demo-zeo",
    }
}

/// Injects both faults in every round. `clients_host` is never powered off.
async fn inject_faults(
    db: &Database<'_>,
    workload: &dyn Load,
    clients_host: &str,
    options: &Options,
    progress: &Progress,
) -> Result<Vec<Measurement>> {
    let mut failovers = Vec::new();
    for round in 0..options.rounds {
        if options.rounds > 1 {
            progress.println(&format!("round {} of {}", round + 1, options.rounds));
        }
        for fault in [Fault::PrimaryKilled, Fault::PrimaryHostGone] {
            let primary_host = faults::host_of(db.cluster, &db.primary().await?)?.node();
            if fault == Fault::PrimaryHostGone && primary_host == clients_host {
                progress.println("switching over, because the clients run on the primary's host");
                failover::switch_over_to(db, &db.standby().await?.name_any()).await?;
            }
            failovers.push(inject_and_recover(db, workload, fault, progress).await?);
        }
    }
    Ok(failovers)
}

/// The manifest to apply. With several rounds or a reused Kubernetes, earlier failovers must not
/// throttle the next one.
fn manifest(options: &Options) -> String {
    let name = name(options.interface);
    let text = if options.keep || options.rounds > 1 {
        database::unthrottled_manifest(name)
    } else {
        database::manifest(name)
    };
    options.interface.select_in(&text) + database::RELAY
}

async fn wait_by_kubectl(api: &Kubernetes, name: &str) -> Result<()> {
    let limit = format!("--timeout={}s", CLUSTER_READY_TIMEOUT.as_secs());
    let resource = format!("standbycluster/{name}");
    api.kubectl(&[
        "wait",
        "--for=condition=Ready",
        &resource,
        "-n",
        NAMESPACE,
        &limit,
    ])
    .await
    .map(drop)
}

async fn show(cluster: &Cluster, progress: &Progress) -> Result<()> {
    let text = cluster
        .api
        .kubectl(&["get", "standbyclusters", "-n", NAMESPACE])
        .await?;
    progress.println(&format!(
        "$ kubectl get standbyclusters\n{}",
        text.trim_end()
    ));
    Ok(())
}

/// Injects one fault, prints the failover timeline, and waits for the failed node to rejoin.
async fn inject_and_recover(
    db: &Database<'_>,
    workload: &dyn Load,
    fault: Fault,
    progress: &Progress,
) -> Result<Measurement> {
    let primary = db.primary().await?;
    let host = faults::host_of(db.cluster, &primary)?;
    let name = primary.name_any();
    let node = host.node();
    progress.println(&match fault {
        Fault::PrimaryHostGone if runs_operator_leader(db.cluster, host).await => {
            format!("powering off {node}, which runs {name} and the operator leader")
        }
        Fault::PrimaryHostGone => {
            format!("powering off {node}, which runs {name}")
        }
        _ => format!("kill -9 of {name} on {node}, under write load"),
    });
    let (measurement, _) = failover::measure(db, workload, fault).await?;
    progress.println(&failover::timeline(&measurement));
    show(db.cluster, progress).await?;
    let step = progress.step(&format!("waiting for {} to rejoin", measurement.from));
    failover::heal(db, &measurement).await?;
    step.done();
    let status = db.status().await?;
    let row = status
        .nodes
        .into_iter()
        .find(|node| node.name == measurement.from);
    let row = row.ok_or_else(|| {
        Error::Unexpected(format!("{} is missing from the status", measurement.from))
    })?;
    progress.println(&format!(
        "  {} rejoined as {}: {}",
        row.name,
        row.role.as_str(),
        row.reason
    ));
    Ok(measurement)
}

/// Whether the operator leader runs on `host`. Errors count as `false`, since this only selects a
/// message.
async fn runs_operator_leader(cluster: &Cluster, host: Host) -> bool {
    let leader = operator_leader(cluster).await;
    leader
        .and_then(|pod| faults::host_of(cluster, &pod))
        .is_ok_and(|found| found.name == host.name)
}

fn print_next_steps(cluster: &Cluster, name: &str, progress: &Progress) {
    progress.println(&format!(
        "\nThe local Kubernetes is still running. To explore it:\n\
         \x20 export KUBECONFIG={} PATH={}:$PATH\n\
         \x20 kubectl get standbyclusters,pods -o wide\n\
         \x20 kubectl describe standbycluster {name}\n\
         \x20 {} status {name}   # the plugin for kubectl\n\
         To remove everything: cargo xtask down",
        cluster.layout.kubeconfig().display(),
        cluster.layout.bin().display(),
        Profile::Demo.binary(plugin::BINARY).display(),
    ));
}
