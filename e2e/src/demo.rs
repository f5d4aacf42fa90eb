//! The demo: installs Standby, writes continuously, kills the primary, then its host, and shows
//! that no write was lost. It uses only what a user has: the chart, `kubectl` and an etcd client.

use std::path::PathBuf;

use kube::ResourceExt;
use serde::Serialize;

use crate::cargo::Profile;
use crate::cluster::Cluster;
use crate::cluster::host::Host;
use crate::database::{self, Database};
use crate::error::{Error, Result, ensure};
use crate::failover::{self, Fault, Measurement};
use crate::kubernetes::Kubernetes;
use crate::limits::CLUSTER_READY_TIMEOUT;
use crate::operator::{self, operator_leader};
use crate::progress::Progress;
use crate::workload::{Load, Plan, Verdict, Workload};
use crate::{faults, plugin};

/// Options of the demo.
#[derive(Clone, Debug)]
pub struct Options {
    /// The number of the local Kubernetes.
    pub number: u8,
    /// Where to write the results as JSON.
    pub json: Option<PathBuf>,
    /// Whether to reuse a running local Kubernetes.
    pub keep: bool,
    /// How many times to inject both faults.
    pub rounds: u32,
}

/// The demo's JSON output.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct Report {
    failovers: Vec<Measurement>,
    acknowledged_writes: usize,
    lost_writes: usize,
    watch_events_missed: usize,
    watch_events_doubled: usize,
    watch_events_untrue: usize,
    writes_in_doubt: usize,
    watch_reopened: u64,
}

const NAME: &str = "demo";
const NAMESPACE: &str = "default";
/// Writes to acknowledge before the first fault, so that there is data to lose.
const FIRST_WRITES: usize = 1_000;

/// Runs the demo. Fails if a write was lost, or a watch event was missed or duplicated.
pub async fn run(options: &Options) -> Result<()> {
    let progress = Progress::new();
    let cluster = if options.keep {
        Cluster::attach_or_up(options.number, &progress).await?
    } else {
        Cluster::up(options.number, &progress).await?
    };
    operator::install(&cluster, 2, Profile::Fast, &progress).await?;

    let manifest = manifest(options);
    progress.println(&format!("$ kubectl apply -f - <<YAML\n{manifest}YAML"));
    let step = progress.step("kubectl wait --for=condition=Ready standbycluster/demo");
    let db = Database::apply(&cluster, NAMESPACE, &manifest).await?;
    wait_by_kubectl(&cluster.api).await?;
    step.done();
    show(&cluster, &progress).await?;

    progress.println("4 clients are writing through the Service, and 1 is watching");
    let run = format!("demo-{}", crate::workload::now_us());
    let workload = Workload::start(Plan::new(db.target().await?, &run)).await?;
    workload.wait_for_acks(FIRST_WRITES).await?;
    let mut failovers = Vec::new();
    for round in 0..options.rounds {
        if options.rounds > 1 {
            progress.println(&format!("round {} of {}", round + 1, options.rounds));
        }
        for fault in [Fault::PrimaryKilled, Fault::PrimaryHostGone] {
            failovers.push(inject_and_recover(&db, &workload, fault, &progress).await?);
        }
    }
    let step = progress.step("reading back every acknowledged write");
    let (_, verdict) = workload.finish().await?;
    step.done();
    report(options, failovers, &verdict, &progress)?;
    print_next_steps(&cluster, &progress);
    ensure(verdict.is_clean(), || {
        format!(
            "the consistency check failed: {}",
            verdict.examples.join("; ")
        )
    })
}

/// The manifest to apply. With several rounds or a reused Kubernetes, earlier failovers must not
/// throttle the next one.
fn manifest(options: &Options) -> String {
    if options.keep || options.rounds > 1 {
        database::unthrottled_manifest(NAME)
    } else {
        database::manifest(NAME)
    }
}

async fn wait_by_kubectl(api: &Kubernetes) -> Result<()> {
    let limit = format!("--timeout={}s", CLUSTER_READY_TIMEOUT.as_secs());
    let resource = format!("standbycluster/{NAME}");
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
    workload: &Workload,
    fault: Fault,
    progress: &Progress,
) -> Result<Measurement> {
    let primary = db.primary().await?;
    let host = faults::host_of(db.cluster, &primary)?;
    let (name, node) = (primary.name_any(), host.node());
    progress.println(&match fault {
        Fault::PrimaryHostGone if runs_operator_leader(db.cluster, host).await => format!(
            "powering off {node}, which runs {name} and the operator leader: writes pause a few \
             seconds longer, until another operator takes over"
        ),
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

fn report(
    options: &Options,
    failovers: Vec<Measurement>,
    verdict: &Verdict,
    progress: &Progress,
) -> Result<()> {
    progress.println(&format!(
        "acknowledged writes {}, lost {}; watch events missed {}, duplicated {}",
        verdict.acknowledged_writes,
        verdict.lost_writes,
        verdict.watch_events_missed,
        verdict.watch_events_doubled,
    ));
    let report = Report {
        failovers,
        acknowledged_writes: verdict.acknowledged_writes,
        lost_writes: verdict.lost_writes,
        watch_events_missed: verdict.watch_events_missed,
        watch_events_doubled: verdict.watch_events_doubled,
        watch_events_untrue: verdict.watch_events_untrue,
        writes_in_doubt: verdict.writes_in_doubt,
        watch_reopened: verdict.watch_reopened,
    };
    if let Some(file) = &options.json {
        let text = serde_json::to_string_pretty(&report)?;
        std::fs::write(file, text + "\n").map_err(Error::file("write", file))?;
    }
    Ok(())
}

fn print_next_steps(cluster: &Cluster, progress: &Progress) {
    progress.println(&format!(
        "\nThe local Kubernetes is still running. To explore it:\n\
         \x20 export KUBECONFIG={} PATH={}:$PATH\n\
         \x20 kubectl get standbyclusters,pods -o wide\n\
         \x20 kubectl describe standbycluster {NAME}\n\
         \x20 {} status {NAME}   # the plugin for kubectl\n\
         To remove everything: cargo xtask down",
        cluster.layout.kubeconfig().display(),
        cluster.layout.bin().display(),
        Profile::Fast.binary(plugin::BINARY).display(),
    ));
}
