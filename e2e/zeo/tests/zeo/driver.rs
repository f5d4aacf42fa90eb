//! Runs a function of `python/scenarios` against a loopback cluster. The scenario writes lines of
//! the form `COMMAND NODE`, and reads one line of JSON in reply to each.

use std::fs::{self, File};
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use serde_json::{Value, json};
use standby_testkit::{ClusterSpec, Interface, LoopbackCluster};
use standby_venv::Venv;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::process::{Child, Command};

use crate::support::{node_binary, python, share_cpus, zeo_6_3};

const TIMEOUT: Duration = Duration::from_mins(10);
/// A node closes a control session that stays silent for 15 s.
const KEEPALIVE: Duration = Duration::from_secs(2);
/// Every node preallocates its log segments.
const SMALL_SEGMENTS: &str = "--log-segment-bytes=4194304";

pub struct Scenario<'a> {
    function: &'a str,
    nodes: usize,
    flags: Vec<&'a str>,
    parent: Option<&'a Path>,
}

impl<'a> Scenario<'a> {
    pub fn new(function: &'a str, nodes: usize) -> Self {
        Self {
            function,
            nodes,
            flags: vec![SMALL_SEGMENTS],
            parent: None,
        }
    }

    /// Adds flags for every node.
    pub fn flags(mut self, flags: &[&'a str]) -> Self {
        self.flags.extend(flags);
        self
    }

    /// Puts the volumes under `parent`.
    pub fn on(mut self, parent: &'a Path) -> Self {
        self.parent = Some(parent);
        self
    }

    pub fn run(&self) {
        self.run_with(&zeo_6_3());
    }

    /// Runs the scenario with the ZEO client that `venv` has.
    pub fn run_with(&self, venv: &Venv) {
        let _cpus = share_cpus();
        let runtime = tokio::runtime::Runtime::new().expect("start a runtime");
        if let Err(error) = runtime.block_on(self.execute(venv)) {
            panic!("{}: {error:#}", self.function);
        }
    }

    async fn execute(&self, venv: &Venv) -> Result<()> {
        let spec = ClusterSpec {
            interface: Interface::Zeo,
            nodes: self.nodes,
            parent: self.parent,
            flags: &self.flags,
            ..ClusterSpec::default()
        };
        let mut cluster = LoopbackCluster::start_with(node_binary(), spec).await?;
        let directory = tempfile::tempdir()?;
        let output = directory.path().join("output");
        let mut child = Command::from(python(venv, "scenarios"))
            .arg(self.function)
            .current_dir(directory.path())
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(File::create(&output)?)
            .kill_on_drop(true)
            .spawn()?;
        let served = tokio::time::timeout(TIMEOUT, self.serve(&mut child, &mut cluster)).await;
        let result = served.context("timed out").flatten();
        eprintln!("{}", String::from_utf8_lossy(&fs::read(&output)?));
        if result.is_err() {
            for at in 0..self.nodes {
                eprintln!("log of node {at}:\n{}", cluster.node(at).log_tail());
            }
        }
        result
    }

    async fn serve(&self, child: &mut Child, cluster: &mut LoopbackCluster) -> Result<()> {
        let mut replies = child.stdin.take().context("no standard input")?;
        let mut lines = BufReader::new(child.stdout.take().context("no standard output")?).lines();
        let mut keepalive = tokio::time::interval(KEEPALIVE);
        loop {
            let line = tokio::select! {
                line = lines.next_line() => line?,
                _ = keepalive.tick() => {
                    self.ping(cluster).await?;
                    continue;
                }
            };
            let Some(line) = line else { break };
            let reply = self.answer(&line, cluster).await.context(line)?;
            replies.write_all(format!("{reply}\n").as_bytes()).await?;
        }
        let status = child.wait().await?;
        ensure!(status.success(), "the scenario failed ({status})");
        for at in 0..self.nodes {
            let log = cluster.node(at).log();
            ensure!(!log.contains("panicked"), "node {at} panicked");
        }
        Ok(())
    }

    /// Also fails if a node has exited without being killed.
    async fn ping(&self, cluster: &LoopbackCluster) -> Result<()> {
        for at in (0..self.nodes).filter(|&at| cluster.node(at).pid().is_some()) {
            cluster.fresh_report(at).await?;
        }
        Ok(())
    }

    async fn answer(&self, line: &str, cluster: &mut LoopbackCluster) -> Result<Value> {
        let (command, at) = line.split_once(' ').context("expected COMMAND NODE")?;
        let at = at.parse()?;
        Ok(match command {
            "count" => json!(self.nodes),
            "describe" => describe(cluster, at),
            "log" => json!(cluster.node(at).log()),
            "report" => report(cluster, at).await?,
            _ => {
                change(cluster, command, at).await?;
                Value::Null
            }
        })
    }
}

fn describe(cluster: &LoopbackCluster, at: usize) -> Value {
    let node = cluster.node(at);
    json!({
        "read_write": node.client_address(),
        "read_only": node.read_only_address(),
        "probe": node.probe_address(),
        "data_dir": node.data_dir(),
        "pid": node.pid(),
    })
}

async fn report(cluster: &LoopbackCluster, at: usize) -> Result<Value> {
    let report = cluster.fresh_report(at).await?;
    Ok(json!({
        "serving": report.serving,
        "log_first": report.log_first,
        "commit_index": report.commit_index,
        "applied_index": report.applied_index,
        "write_stall_ms": report.write_stall.map_or(0, |stall| stall.waiting_ms),
    }))
}

async fn change(cluster: &mut LoopbackCluster, command: &str, at: usize) -> Result<()> {
    match command {
        "kill" => return cluster.kill(at),
        "start" => return cluster.start_node(at).await,
        "step-down" => return cluster.step_down(at).await,
        "pair" => {
            cluster.pair_with(at).await?;
            return cluster.wait_serving(cluster.primary().await?).await;
        }
        "promote" => cluster.promote(at, true).await?,
        "force-promote" => {
            // More entries than any scenario loses.
            let last = cluster.report(at)?.log_last_index;
            cluster.promote_with_loss(at, last + 1000).await?;
        }
        "resume" => {}
        _ => bail!("unknown command"),
    }
    // The primary serves without a standby until the scenario pairs it with one.
    cluster.go_alone(at).await?;
    cluster.wait_serving(at).await
}
