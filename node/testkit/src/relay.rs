//! A relay's process.

use std::fs;
use std::path::Path;
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use anyhow::{Context as _, anyhow, ensure};
use tempfile::NamedTempFile;
use tokio::process::{Child, Command};
use tokio::time::timeout;

use crate::{LoopbackCluster, Polling, free_port, http};

/// Timeout for anything that a relay does.
const TIMEOUT: Duration = Duration::from_secs(20);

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
            // The relay gets a host name, which it must resolve as it does in a pod.
            node.client_address().replace("127.0.0.1", "localhost") + &probe_port
        });
        let nodes = nodes.collect::<Vec<_>>().join(",");
        let relay = Relay::start(&self.binary, &nodes, flags).await?;
        let count = self.nodes.len() as u64;
        relay.wait_for("reachable_nodes", count).await?;
        relay.wait_for("has_primary", 1).await?;
        Ok(relay)
    }

    /// Starts a relay with member ports, and returns their addresses once each leads to a node.
    pub async fn start_member_relay(&self, flags: &[&str]) -> anyhow::Result<(Relay, [String; 3])> {
        let ports = [free_port()?, free_port()?, free_port()?];
        let addresses = ports.map(|port| format!("127.0.0.1:{port}"));
        let listen = format!("--member-listen={}", addresses.join(","));
        let relay = self.start_relay(&[flags, &[&listen]].concat()).await?;
        relay.wait_for("bound_member_ports", 3).await?;
        Ok((relay, addresses))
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
        http::get(&self.probe_address, path).await
    }

    /// The sum of the series of `standby_relay_` and `name`, which may include labels.
    pub async fn metric(&self, name: &str) -> anyhow::Result<u64> {
        let text = self.get("/metrics").await?;
        let prefix = format!("standby_relay_{name}");
        ensure!(text.contains(&prefix), "no metric {prefix} in {text}");
        let series = text.lines().filter(|line| {
            line.strip_prefix(&prefix)
                .is_some_and(|rest| rest.starts_with([' ', '{']))
        });
        let values = series.map(|line| line.rsplit(' ').next().unwrap_or_default().parse::<u64>());
        Ok(values.sum::<Result<_, _>>()?)
    }

    /// Waits until [`Relay::metric`] has the value.
    pub async fn wait_for(&self, name: &str, value: u64) -> anyhow::Result<()> {
        let what = format!("the relay's {name} to be {value}");
        let mut last = Err(anyhow!("no response"));
        let reached = Polling::new(TIMEOUT, 10).until(&what, async || {
            last = self.metric(name).await;
            last.as_ref().is_ok_and(|found| *found == value)
        });
        reached
            .await
            .map_err(|error| anyhow!("{error}; it is {last:?}; its log: {}", self.log()))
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
