//! Takes each call and background job to the largest input that the documented limits allow, on a primary
//! and a standby in cgroups. Each must succeed or be refused by name, and both nodes must start again.
//! The rows of [`waiting`] and [`zeo_waiting`] make many such calls wait at once.
//!
//! `OVERLOAD_ROW` selects the rows whose names contain it.

mod etcd;
mod grpc;
mod waiting;
mod zeo;
mod zeo_waiting;

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use futures::future::LocalBoxFuture;
use standby_testkit::{Cgroup, ClusterSpec, Interface, LoopbackCluster, Polling, peak_mib};
use tokio::net::TcpStream;

use crate::{logs, node_binary, take_machine};

const PRIMARY: usize = 0;
const STANDBY: usize = 1;
const KIB: usize = 1 << 10;
const MIB: usize = 1 << 20;
/// An unoptimized node is slow to apply the largest transaction, and to start after it.
const POLLING: Polling = Polling::new(Duration::from_mins(5), 20);
/// How long a client may take beside calls that wait.
const BYSTANDER_TIMEOUT: Duration = Duration::from_secs(15);

/// One dimension of the input.
struct Row {
    name: &'static str,
    /// The methods that it takes to that limit, separated by spaces.
    methods: &'static str,
    flags: &'static [&'static str],
    /// Whether the default tier runs it.
    is_quick: bool,
    run: for<'a> fn(&'a mut Nodes) -> LocalBoxFuture<'a, Result<()>>,
}

struct Nodes {
    cluster: LoopbackCluster,
    groups: [Cgroup; 2],
    /// The memory limit in bytes.
    limit: usize,
}

impl Nodes {
    async fn start(interface: Interface, limit: usize, flags: &[&str]) -> Result<Self> {
        let group = || Cgroup::with_memory(limit as u64);
        let groups = [group()?, group()?];
        let limit_flag = format!("--memory-limit={limit}");
        let spec = ClusterSpec {
            interface,
            nodes: 2,
            flags: &[flags, &[&limit_flag]].concat(),
            ..ClusterSpec::default()
        };
        let mut nodes = Self {
            cluster: LoopbackCluster::start_with(&node_binary(), spec).await?,
            groups,
            limit,
        };
        for at in [PRIMARY, STANDBY] {
            nodes.groups[at].add(nodes.pid(at)?)?;
        }
        nodes.cluster.enable_backups().await?;
        Ok(nodes)
    }

    fn pid(&self, at: usize) -> Result<u32> {
        self.cluster.node(at).pid().context("a node has exited")
    }

    fn address(&self) -> String {
        self.cluster.node(PRIMARY).client_address()
    }

    async fn launch(&mut self, at: usize) -> Result<()> {
        self.cluster.launch(at)?;
        self.groups[at].add(self.pid(at)?)?;
        let has_started = async || {
            ensure!(self.cluster.is_running(at)?, "node-{at} has exited");
            let address = self.cluster.node(at).control_address();
            Ok(TcpStream::connect(address).await.ok().map(drop))
        };
        POLLING.find("the control port", has_started).await?;
        self.cluster.attach(at).await
    }

    /// Resumes a paused node, and waits until the primary serves again.
    async fn resume(&mut self, at: usize) -> Result<()> {
        self.cluster.resume(at)?;
        // A long pause ends its control session.
        self.cluster.attach(at).await?;
        self.cluster.wait_serving(PRIMARY).await
    }

    /// Waits until both nodes have applied every commit, and returns their peaks in MiB.
    async fn catch_up(&self) -> Result<Vec<u64>> {
        let commit = self.cluster.fresh_report(PRIMARY).await?.commit_index;
        let mut peaks = Vec::new();
        for at in [PRIMARY, STANDBY] {
            let has_applied = async || {
                let report = self.cluster.fresh_report(at).await?;
                Ok((report.applied_index >= commit).then_some(()))
            };
            POLLING.find("all entries", has_applied).await?;
            peaks.push(peak_mib(self.pid(at)?)?);
        }
        Ok(peaks)
    }

    /// Runs the jobs that both interfaces have: a scrub, a backup, and the catch-up of an empty node.
    async fn run_jobs(&mut self) -> Result<()> {
        self.catch_up().await?;
        let request = format!("{:?}", Instant::now());
        self.cluster.scrub(&request, 1 << 30).await?;
        let bucket = tempfile::tempdir()?;
        let flags = [format!("--url={}", bucket.path().display())];
        let mut archiver = self.cluster.start_archiver(&flags).await?;
        archiver.take_base().await?;
        self.cluster.kill(STANDBY)?;
        self.cluster.go_alone(PRIMARY).await?;
        std::fs::remove_dir_all(self.cluster.node(STANDBY).data_dir())?;
        self.launch(STANDBY).await?;
        self.cluster.pair_with(STANDBY).await?;
        self.cluster.wait_serving(PRIMARY).await
    }

    /// Runs `row`, and restarts both nodes as after a crash. Returns their peaks before that.
    async fn survive(&mut self, row: &Row) -> Result<Vec<u64>> {
        (row.run)(self).await?;
        let peaks = self.catch_up().await?;
        for at in [PRIMARY, STANDBY] {
            self.cluster.kill(at)?;
            self.launch(at).await.context("the next start")?;
        }
        self.cluster.promote(PRIMARY, true).await?;
        self.cluster.pair_with(STANDBY).await?;
        self.cluster.wait_serving(PRIMARY).await?;
        self.catch_up().await.context("the next start")?;
        Ok(peaks)
    }
}

async fn run_row(interface: Interface, row: &Row, limit_mib: usize) -> Result<Vec<u64>> {
    let mut nodes = Nodes::start(interface, limit_mib * MIB, row.flags).await?;
    let outcome = Box::pin(nodes.survive(row)).await;
    for at in [PRIMARY, STANDBY] {
        let node = nodes.cluster.node(at);
        let is_killed = nodes.groups[at].oom_kills()? > 0;
        let step = outcome.as_ref().err().map_or_default(ToString::to_string);
        ensure!(
            !is_killed,
            "{} was killed for its memory: {step:.200}",
            node.name()
        );
        if outcome.is_err() {
            logs::keep(node.name(), &node.log());
        }
    }
    outcome
}

/// Runs all the `wanted` rows, so that one failure hides no other.
async fn run(limit_mib: usize, wanted: impl Fn(&Row) -> bool) -> Result<()> {
    let _machine = take_machine().await?;
    let selected = std::env::var("OVERLOAD_ROW").unwrap_or_default();
    let mut failed = Vec::new();
    for (interface, rows) in [
        (Interface::Etcd, etcd::ROWS),
        (Interface::Etcd, waiting::ROWS),
        (Interface::Zeo, zeo::ROWS),
        (Interface::Zeo, zeo_waiting::ROWS),
    ] {
        for row in rows.iter().filter(|row| wanted(row)) {
            let name = format!("{interface:?}, {}", row.name);
            if !name.contains(&selected) {
                continue;
            }
            let started = Instant::now();
            let outcome = Box::pin(run_row(interface, row, limit_mib)).await;
            let took = started.elapsed();
            match outcome {
                Ok(peaks) => eprintln!("{name}: peaks of {peaks:?} MiB in {took:.0?}"),
                Err(error) => {
                    eprintln!("{name}: FAILED after {took:.0?}: {error:#}");
                    failed.push(name);
                }
            }
        }
    }
    ensure!(failed.is_empty(), "under {limit_mib} MiB: {failed:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nodes_of_128_mib_survive_the_quick_rows() -> Result<()> {
    run(128, |row| row.is_quick).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes minutes; runs with --full"]
async fn nodes_of_128_mib_survive_the_other_rows() -> Result<()> {
    run(128, |row| !row.is_quick).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes minutes; runs with --full"]
async fn nodes_of_256_mib_survive_all_rows() -> Result<()> {
    run(256, |_| true).await
}

#[test]
fn every_method_has_a_row_or_depends_only_on_its_request() {
    let etcd = grpc::methods().map(|method| method.name().to_owned());
    let zeo = zeo::methods().map(str::to_owned);
    for (served, rows, stateless) in [
        (etcd.collect::<BTreeSet<_>>(), etcd::ROWS, etcd::STATELESS),
        (zeo.collect(), zeo::ROWS, zeo::STATELESS),
    ] {
        let lists = rows.iter().map(|row| row.methods).chain([stateless]);
        let listed = lists.flat_map(str::split_whitespace).map(str::to_owned);
        let listed = listed.collect();
        let differing: Vec<_> = served.symmetric_difference(&listed).collect();
        assert!(differing.is_empty(), "{differing:?}");
    }
}
