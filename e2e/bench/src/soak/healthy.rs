//! `soak --healthy`: leaves one cluster of each interface running, and draws its memory and disk.

use std::path::Path;
use std::time::Duration;

use standby_e2e::cluster::Cluster;
use standby_e2e::error::{Error, Result};
use standby_e2e::healthy::usage::{Resource, Usage};
use standby_e2e::plugin::Plugin;
use standby_e2e::progress::Progress;
use standby_e2e::{healthy, images, operator, paths};

use super::Options;
use crate::chart::{Panel, line_plot};
use crate::{profile, save};

/// For this long after a CRD is installed, the API server's admission may not know its kind, and refuses
/// the objects that a cluster owns.
const DISCOVERY_REFRESH: Duration = Duration::from_secs(30);
/// The operator's CPU request, which is all that the hosts have left. They share the machine's CPUs with
/// each other and with the clients, so a pod gets less than a third of its request while all are busy.
/// With the chart's default, the leader can then wait for a CPU past the deadline of its lease.
const OPERATOR_CPU: &str = "--set=resources.requests.cpu=125m";

/// Runs the healthy soak, with the images of the e2e tests if `fast` is set.
pub async fn run(options: &Options, fast: bool, figure: Option<&Path>) -> Result<()> {
    let progress = Progress::new();
    let cluster = Cluster::attach_or_up(options.number, &progress).await?;
    operator::install(&cluster, 2, profile(fast), &progress).await?;
    operator::deploy_with(&cluster, &paths::chart(), images::TAG, 2, &[OPERATOR_CPU]).await?;
    tokio::time::sleep(DISCOVERY_REFRESH).await;
    let plugin = Plugin::built_with(&cluster, profile(fast))?;
    let namespace = cluster.api.namespace("soak-healthy").await?;
    let duration = Duration::from_mins(options.minutes);
    let soak = healthy::run(&cluster, &namespace.name, &plugin, duration, &progress);
    let results = Box::pin(soak).await?;
    save(&results, options.json.as_deref())?;
    if let Some(file) = figure {
        std::fs::write(file, chart(&results.usage)).map_err(Error::file("write", file))?;
    }
    // After a failure, the clusters stay for inspection.
    results.conclude(&progress)?;
    namespace.remove().await
}

fn chart(usage: &Usage) -> String {
    let panel = |title, resource, processes: &[&'static str]| {
        let values = |process: &str| usage.series.get(process)?.get(&resource);
        let lines = processes.iter();
        let lines = lines.filter_map(|process| Some((*process, values(process)?.as_slice())));
        Panel {
            title,
            lines: lines.collect(),
        }
    };
    let nodes = ["etcd node", "ZEO node"];
    let archivers = ["etcd archiver", "ZEO archiver"];
    let panels = [
        panel("Memory in MiB", Resource::Memory, &nodes),
        panel("Memory in MiB", Resource::Memory, &archivers),
        panel("Memory in MiB", Resource::Memory, &["operator"]),
        panel("Disk in MiB", Resource::Volume, &nodes),
    ];
    line_plot(&usage.minutes, &panels)
}
