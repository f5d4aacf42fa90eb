//! The healthy soak: one cluster of each interface, from the production samples, is left running.
//!
//! Nothing is broken and no process is restarted, because a restart would hide a leak. Routine work
//! runs as often as the spec allows, so that hours stand in for months, and the load's live data is
//! bounded. The clusters must stay silent, stop growing, and equal their restores at the end.

mod complaints;
mod etcd_load;
mod logs;
mod routine;
pub mod usage;
mod zeo_load;

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use serde::Serialize;
use serde_json::Value;
use tokio::time::{MissedTickBehavior, interval};

use self::complaints::{Complaints, Listener};
use self::etcd_load::EtcdLoad;
use self::routine::Routine;
use self::usage::{Meter, Usage};
use self::zeo_load::ZeoLoad;
use crate::backups;
use crate::cluster::Cluster;
use crate::database::Database;
use crate::error::{Result, ensure};
use crate::faults::{self, FaultGuard};
use crate::interface::Interface;
use crate::operator::{OPERATOR_CONTAINER, operator_pods};
use crate::plugin::Plugin;
use crate::progress::Progress;

const ETCD_SAMPLE: &str = include_str!("../../docs/samples/production-etcd.yaml");
const ZEO_SAMPLE: &str = include_str!("../../docs/samples/production-zeo.yaml");

/// How often the usage is measured and the complaints are collected.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(10);
/// How often the progress is printed.
const REPORT_INTERVAL: Duration = Duration::from_mins(5);
/// A switchover may fail the requests that it interrupts, which stay far below this share.
const FAILED_PERCENT_MAX: u64 = 2;

/// Each host offers all the machine's CPUs, but shares them with two others, the control plane and
/// the clients, and leaves a third of its share to its own processes. So when all are busy, a pod gets
/// its CPU request divided by about this.
const CPU_OVERCOMMITMENT: u64 = 8;

/// What a soak has seen.
#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Results {
    /// The duration of the load.
    pub minutes: f64,
    /// How often each kind of work was done, by cluster.
    pub work: BTreeMap<String, u64>,
    /// The alerts, Events and log lines.
    pub complaints: Complaints,
    /// The resources over time.
    pub usage: Usage,
    /// Why the soak has failed. It has passed if this is empty.
    pub problems: Vec<String>,
}

impl Results {
    /// Prints the results, and fails if there are problems.
    pub fn conclude(&self, progress: &Progress) -> Result<()> {
        for (what, count) in &self.work {
            progress.println(&format!("{count:>8} {what}"));
        }
        for (text, count) in &self.complaints.tolerated {
            progress.println(&format!("{count:>8} times: {text}"));
        }
        for trend in self.usage.trends() {
            progress.println(&trend.to_string());
        }
        if !self.usage.is_long_enough() {
            progress.println("the run was too short to judge growth");
        }
        ensure(self.problems.is_empty(), || self.problems.join("\n"))
    }
}

/// The requests of a load so far.
#[derive(Clone, Copy, Debug, Default)]
struct Tally {
    succeeded: u64,
    failed: u64,
}

/// Runs the soak in an empty namespace. The operator must be installed.
///
/// # Errors
/// If the clusters cannot be set up. What goes wrong later is in [`Results::problems`].
pub async fn run(
    cluster: &Cluster,
    namespace: &str,
    plugin: &Plugin,
    duration: Duration,
    progress: &Progress,
) -> Result<Results> {
    let _weights = honor_operator_requests(cluster).await?;
    let mut listener = Listener::new(cluster, namespace)?;
    let store = backups::start_store(cluster, namespace).await?;
    let create = async |sample: &str| {
        let manifest = routine::hurried(&backups::with_store(sample, &store))?;
        let db = Database::apply(cluster, namespace, &manifest).await?;
        db.wait_for_relays().await?;
        backups::wait_until_restorable(&db).await.map(|_| db)
    };
    let clusters = [create(ETCD_SAMPLE).await?, create(ZEO_SAMPLE).await?];
    listener.start_prometheus().await?;
    let mut soak = Soak {
        meter: Meter::new(&clusters, store.bucket_dir()).await?,
        clusters: &clusters,
        plugin,
        listener,
        results: Results::default(),
        progress,
    };
    let outcome = Box::pin(soak.run(duration)).await;
    let last_look = soak.listener.collect(progress).await;
    let mut results = soak.results;
    results.complaints = soak.listener.complaints;
    let errors = [outcome, last_look].into_iter().filter_map(Result::err);
    let complaints = results.complaints.forbidden.iter();
    results.problems = errors
        .map(|error| error.to_string())
        .chain(complaints.map(|(text, count)| format!("{count} times: {text}")))
        .chain(results.usage.problems())
        .collect();
    Ok(results)
}

/// Gives the operators the CPU time that they request, as a real host would. Otherwise each minute's
/// backups and verifications cost the leader its lease.
async fn honor_operator_requests(cluster: &Cluster) -> Result<Vec<FaultGuard>> {
    let mut pods = operator_pods(cluster).await?;
    pods.retain(|pod| pod.metadata.deletion_timestamp.is_none());
    let raise =
        |pod| faults::raise_cpu_weight(cluster, pod, OPERATOR_CONTAINER, CPU_OVERCOMMITMENT);
    pods.iter().map(raise).collect()
}

struct Soak<'a> {
    /// The etcd cluster, and the ZEO cluster.
    clusters: &'a [Database<'a>; 2],
    plugin: &'a Plugin,
    meter: Meter,
    listener: Listener<'a>,
    results: Results,
    progress: &'a Progress,
}

impl Soak<'_> {
    async fn run(&mut self, duration: Duration) -> Result<()> {
        let [etcd, zeo] = self.clusters;
        let mut etcd_load = EtcdLoad::start(etcd).await?;
        let zeo_load = ZeoLoad::start(zeo).await?;
        let routines = [etcd, zeo].map(|db| Routine::new(db, self.plugin));
        let tallies = etcd_load.tallies();
        let tallies = || [tallies(), zeo_load.tally()];
        let routine_work = async {
            tokio::try_join!(routines[0].run(duration), routines[1].run(duration)).map(drop)
        };
        tokio::select! {
            result = Box::pin(routine_work) => result?,
            result = Box::pin(etcd_load.run()) => result?,
            result = Box::pin(self.observe(&tallies)) => result?,
        }
        for routine in &routines {
            let counts = routine.counts(self.listener.prometheus()?).await?;
            self.results.work.extend(counts);
        }
        let [of_etcd, of_zeo] = tallies();
        zeo_load.finish().await?;
        let of_api_server = etcd_load.finish().await?;
        self.compare_restores().await?;
        for (server, tally) in [
            (etcd.name.as_str(), of_etcd),
            (zeo.name.as_str(), of_zeo),
            ("kube-apiserver", of_api_server),
        ] {
            let work = &mut self.results.work;
            work.insert(format!("{server}: requests"), tally.succeeded);
            work.insert(format!("{server}: requests that failed"), tally.failed);
            let has_few_failures = tally.failed * 100 <= tally.succeeded * FAILED_PERCENT_MAX;
            ensure(has_few_failures, || format!("{server}: {tally:?}"))?;
        }
        let undone = self.results.work.iter();
        let mut undone = undone.filter(|(what, count)| **count == 0 && !what.ends_with("failed"));
        let undone = undone.next().map(|(what, _)| what);
        ensure(undone.is_none(), || format!("never happened: {undone:?}"))
    }

    /// Measures and listens until a load stops advancing, or a process has been replaced.
    async fn observe(&mut self, tallies: &impl Fn() -> [Tally; 2]) -> Result<()> {
        let started = Instant::now();
        let mut reported = (started, tallies());
        let mut ticks = interval(SAMPLE_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            ticks.tick().await;
            self.results.minutes = started.elapsed().as_secs_f64() / 60.0;
            let values = self.meter.measure()?;
            self.results.usage.record(self.results.minutes, values);
            self.listener.collect(self.progress).await?;
            if reported.0.elapsed() >= REPORT_INTERVAL {
                let now = tallies();
                let mut pairs = now.iter().zip(reported.1);
                let is_advancing = pairs.all(|(now, before)| now.succeeded > before.succeeded);
                ensure(is_advancing, || format!("a load has stopped: {now:?}"))?;
                let (minutes, usage) = (self.results.minutes, self.results.usage.latest());
                self.progress.println(&format!("{minutes:.0} min: {usage}"));
                reported = (Instant::now(), now);
            }
        }
    }

    async fn compare_restores(&mut self) -> Result<()> {
        for db in self.clusters {
            let original = contents(db).await?;
            backups::wait_until_restorable(db).await?;
            let name = format!("{}-copy", db.name);
            let restore = ["restore", &name, "--from", &db.name, "-n", &db.namespace];
            let manifest = beside_the_original(&self.plugin.text(&restore).await?)?;
            let copy = Database::apply(db.cluster, &db.namespace, &manifest).await?;
            let restored = contents(&copy).await?;
            let mut lines = original.iter().zip(&restored);
            let difference = lines.find(|(ours, theirs)| ours != theirs);
            ensure(original == restored, || {
                let (name, ours, theirs) = (&db.name, original.len(), restored.len());
                format!("{name} has {ours} items, and its restore {theirs}: {difference:?}")
            })?;
            let compared = format!("{}: items that equal their restore", db.name);
            self.results.work.insert(compared, original.len() as u64);
            self.listener.collect(self.progress).await?;
            let delete = format!(
                "kubectl delete sbc {name} --cascade=foreground && \
                 kubectl delete pvc,secret -l standby.dev/cluster={name}"
            );
            db.cluster.api.shell(&db.namespace, &delete).await?;
        }
        Ok(())
    }
}

/// Takes out of a restore's manifest the requests for which the hosts have no CPU left.
fn beside_the_original(manifest: &str) -> Result<String> {
    let mut manifest: Value = serde_yaml::from_str(manifest)?;
    for (parent, field) in [
        ("metadata", "namespace"),
        ("spec", "resources"),
        ("spec", "relay"),
    ] {
        if let Some(fields) = manifest[parent].as_object_mut() {
            fields.remove(field);
        }
    }
    Ok(serde_yaml::to_string(&manifest)?)
}

/// A line for each live key or object, with its version and a checksum.
async fn contents(db: &Database<'_>) -> Result<Vec<String>> {
    match db.interface {
        Interface::Etcd => etcd_load::contents(db).await,
        Interface::Zeo => zeo_load::contents(db).await,
    }
}
