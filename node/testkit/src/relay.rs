//! A relay's process.

use std::fs;
use std::path::Path;
use std::process::{ExitStatus, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use tempfile::NamedTempFile;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::process::{Child, Command};
use tokio::time::{sleep, timeout};

use crate::{LoopbackCluster, WAIT_MS, free_port};

/// Interval between polls of its metrics.
const POLL: Duration = Duration::from_millis(10);
const TIMEOUT: Duration = Duration::from_millis(WAIT_MS);

/// A running relay, which is killed on drop.
pub struct Relay {
    child: Child,
    log: NamedTempFile,
    address: String,
    probe_address: String,
}

impl LoopbackCluster {
    /// Starts a relay to all nodes, and waits until it follows them.
    pub async fn start_relay(&self, flags: &[&str]) -> anyhow::Result<Relay> {
        let nodes = self.nodes.iter().map(|node| {
            let probe_port = node.probe_address().replace("127.0.0.1", "");
            // A name, so that the relay resolves it as in a pod.
            node.client_address().replace("127.0.0.1", "localhost") + &probe_port
        });
        let nodes = nodes.collect::<Vec<_>>().join(",");
        let relay = Relay::start(&self.binary, &nodes, flags).await?;
        let count = self.nodes.len() as u64;
        relay.wait_for("reachable_nodes", count).await?;
        relay.wait_for("has_primary", 1).await?;
        Ok(relay)
    }
}

impl Relay {
    /// Starts a relay to `nodes`, and waits until its ports are open.
    pub async fn start(binary: &Path, nodes: &str, flags: &[&str]) -> anyhow::Result<Self> {
        let address = format!("127.0.0.1:{}", free_port()?);
        let probe_address = format!("127.0.0.1:{}", free_port()?);
        let log = NamedTempFile::new()?;
        let child = Command::new(binary)
            .args(["relay", "--nodes", nodes, "--listen", &address])
            .args(["--probe-listen", &probe_address])
            .args(flags)
            .stdout(Stdio::null())
            .stderr(log.reopen()?)
            .kill_on_drop(true)
            .spawn()
            .with_context(|| format!("cannot start {}", binary.display()))?;
        let relay = Self {
            child,
            log,
            address,
            probe_address,
        };
        relay.wait_for("connections", 0).await?;
        Ok(relay)
    }

    /// The address for clients.
    #[must_use]
    pub fn address(&self) -> &str {
        &self.address
    }

    /// The log output.
    #[must_use]
    pub fn log(&self) -> String {
        fs::read_to_string(&self.log).unwrap_or_default()
    }

    /// The whole response to a request on the probe port.
    pub async fn get(&self, path: &str) -> anyhow::Result<String> {
        let mut stream = TcpStream::connect(&self.probe_address).await?;
        let request = format!("GET {path} HTTP/1.1\r\nHost: localhost\r\n\r\n");
        stream.write_all(request.as_bytes()).await?;
        let mut response = String::new();
        timeout(TIMEOUT, stream.read_to_string(&mut response)).await??;
        Ok(response)
    }

    /// The sum of the series whose names and labels start with `standby_relay_` and `name`.
    pub async fn metric(&self, name: &str) -> anyhow::Result<u64> {
        let text = self.get("/metrics").await?;
        let prefix = format!("standby_relay_{name}");
        ensure!(text.contains(&prefix), "no metric {prefix} in {text}");
        let series = text.lines().filter(|line| line.starts_with(&prefix));
        let values = series.map(|line| line.rsplit(' ').next().unwrap_or_default().parse::<u64>());
        Ok(values.sum::<Result<_, _>>()?)
    }

    /// Waits until [`Relay::metric`] has the value.
    pub async fn wait_for(&self, name: &str, value: u64) -> anyhow::Result<()> {
        let started = Instant::now();
        loop {
            let found = self.metric(name).await;
            if found.as_ref().is_ok_and(|found| *found == value) {
                return Ok(());
            }
            ensure!(
                started.elapsed() < TIMEOUT,
                "the relay's {name} is {found:?} instead of {value}; its log: {}",
                self.log()
            );
            sleep(POLL).await;
        }
    }

    /// A field of `/proc/PID/status` in KiB, such as `VmRSS`.
    pub fn memory_kib(&self, field: &str) -> anyhow::Result<u64> {
        let status = fs::read_to_string(format!("/proc/{}/status", self.pid()?))?;
        let line = status.lines().find(|line| line.starts_with(field));
        let kib = line.and_then(|line| line.split_whitespace().nth(1));
        Ok(kib.with_context(|| format!("no field {field}"))?.parse()?)
    }

    /// Sends SIGTERM.
    pub async fn terminate(&self) -> anyhow::Result<()> {
        let pid = self.pid()?.to_string();
        let status = Command::new("kill").args(["-TERM", &pid]).status().await?;
        ensure!(status.success(), "kill -TERM {pid} failed");
        Ok(())
    }

    /// Waits for the process to exit.
    pub async fn wait_for_exit(&mut self) -> anyhow::Result<ExitStatus> {
        Ok(timeout(TIMEOUT, self.child.wait()).await??)
    }

    /// The process ID.
    pub fn pid(&self) -> anyhow::Result<u32> {
        self.child.id().context("the relay has exited")
    }
}
