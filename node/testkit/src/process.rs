//! One node's process, its ports and its volume.

use std::collections::VecDeque;
use std::fs::{self, File};
use std::net::{TcpListener, UdpSocket};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::{LazyLock, Mutex, PoisonError};
use std::time::Duration;

use anyhow::Context as _;
use standby_core::ClusterId;

/// The client protocol that a node serves.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Interface {
    /// etcd v3.
    #[default]
    Etcd,
    /// ZEO, with a second port for read-only clients.
    Zeo,
}

impl Interface {
    /// The `--interface` flag.
    #[must_use]
    pub fn flag(self) -> &'static str {
        match self {
            Self::Etcd => "--interface=etcd",
            Self::Zeo => "--interface=zeo",
        }
    }
}

/// A node's process, which is killed on drop.
pub struct NodeProcess {
    name: String,
    data_dir: PathBuf,
    log_file: PathBuf,
    cluster_id: ClusterId,
    interface: Interface,
    never_promoted: bool,
    ports: [u16; 8],
    /// The certificate directory and the `--client-tls` value; `None` disables TLS.
    tls: Option<(PathBuf, &'static str)>,
    flags: Vec<String>,
    child: Option<Child>,
}

/// Ports for nodes. They are below the ephemeral range (from 32768 by default), so that no outgoing
/// connection takes a node's port while it restarts.
const PORTS: Range<u16> = 10_000..32_000;
const BLOCK_PORTS: u16 = 50;
/// A process holds at most this many blocks and releases the oldest, so that a long run leaves ports
/// for other processes.
const HELD_BLOCKS_MAX: usize = 20;

/// Hands out ports from blocks that it has reserved against other test processes, which could
/// otherwise take a port before its node starts or while it restarts.
struct PortBlocks {
    next: u16,
    /// A UDP socket on a block's first port reserves the block.
    held: VecDeque<UdpSocket>,
}

impl PortBlocks {
    fn starting_at(block: u32) -> Self {
        let offset = block % u32::from((PORTS.end - PORTS.start) / BLOCK_PORTS);
        Self {
            next: PORTS.start + u16::try_from(offset).unwrap_or(0) * BLOCK_PORTS,
            held: VecDeque::new(),
        }
    }

    fn take(&mut self) -> anyhow::Result<u16> {
        for _ in PORTS {
            if self.next == PORTS.end {
                self.next = PORTS.start;
            }
            let port = self.next;
            if port.is_multiple_of(BLOCK_PORTS) {
                let Ok(reservation) = UdpSocket::bind(("127.0.0.1", port)) else {
                    self.next += BLOCK_PORTS;
                    continue;
                };
                self.held.push_front(reservation);
                self.held.truncate(HELD_BLOCKS_MAX);
            }
            self.next += 1;
            if TcpListener::bind(("127.0.0.1", port)).is_ok() {
                return Ok(port);
            }
        }
        anyhow::bail!("no port from {} to {} is free", PORTS.start, PORTS.end)
    }
}

/// A port that is free, and that no test process has handed out recently.
pub fn free_port() -> anyhow::Result<u16> {
    static BLOCKS: LazyLock<Mutex<PortBlocks>> =
        LazyLock::new(|| Mutex::new(PortBlocks::starting_at(std::process::id())));
    BLOCKS.lock().unwrap_or_else(PoisonError::into_inner).take()
}

/// Timeout for a process to stop. A thread finishes its current system call first.
const STOP_WAIT_MS: u64 = 5_000;

/// Reads each thread's state from `/proc/PID/task/TID/stat`, where it follows the parenthesized
/// name (proc(5)). Other systems report one state for the process.
fn all_threads_stopped(pid: u32) -> anyhow::Result<bool> {
    if cfg!(not(target_os = "linux")) {
        let ps = Command::new("ps")
            .args(["-o", "state=", "-p", &pid.to_string()])
            .output()?;
        return Ok(ps.stdout.trim_ascii().starts_with(b"T"));
    }
    for task in fs::read_dir(format!("/proc/{pid}/task"))? {
        let stat = fs::read_to_string(task?.path().join("stat"))?;
        let state = stat.rsplit_once(") ").map(|(_, rest)| rest);
        if !state.is_some_and(|state| state.starts_with('T')) {
            return Ok(false);
        }
    }
    Ok(true)
}

impl NodeProcess {
    /// Prepares a node with free ports, a volume under `dir` and a log file under `logs`.
    pub fn new(
        name: &str,
        dir: &Path,
        logs: &Path,
        cluster_id: &ClusterId,
    ) -> anyhow::Result<Self> {
        let mut ports = [0; 8];
        for port in &mut ports {
            *port = free_port()?;
        }
        Ok(Self {
            name: name.to_owned(),
            data_dir: dir.join(name),
            log_file: logs.join(format!("{name}.log")),
            cluster_id: cluster_id.clone(),
            interface: Interface::default(),
            never_promoted: false,
            ports,
            tls: None,
            flags: Vec::new(),
            child: None,
        })
    }

    /// Enables TLS with the certificates in `dir`. `clients` is the `--client-tls` value.
    #[must_use]
    pub fn with_tls(mut self, dir: PathBuf, clients: &'static str) -> Self {
        self.tls = Some((dir, clients));
        self
    }

    /// The `--client-tls` value; `None` if TLS is disabled.
    #[must_use]
    pub fn client_tls(&self) -> Option<&'static str> {
        self.tls.as_ref().map(|(_, clients)| *clients)
    }

    /// Sets extra command-line flags.
    #[must_use]
    pub fn with_flags(mut self, flags: &[&str]) -> Self {
        self.flags = flags.iter().map(|flag| (*flag).to_owned()).collect();
        self
    }

    /// Adds a command-line flag for the next start.
    pub fn add_flag(&mut self, flag: &str) {
        self.flags.push(flag.to_owned());
    }

    /// Sets the client protocol of the next start.
    pub fn set_interface(&mut self, interface: Interface) {
        self.interface = interface;
    }

    /// The client protocol.
    #[must_use]
    pub fn interface(&self) -> Interface {
        self.interface
    }

    /// Takes the client protocol and the extra flags of `other`.
    #[must_use]
    pub fn configured_like(mut self, other: &Self) -> Self {
        self.interface = other.interface;
        self.flags.clone_from(&other.flags);
        self
    }

    /// Sets whether the next start is with `--never-promote`.
    pub fn set_never_promoted(&mut self, never_promoted: bool) {
        self.never_promoted = never_promoted;
    }

    /// Whether the node starts with `--never-promote`.
    #[must_use]
    pub fn is_never_promoted(&self) -> bool {
        self.never_promoted
    }

    /// The `--site-dir` of a node that uses TLS. It does not exist until a test fills it.
    #[must_use]
    pub fn site_dir(&self) -> PathBuf {
        self.data_dir.with_extension("site")
    }

    /// The feed port's address.
    #[must_use]
    pub fn feed_address(&self) -> String {
        format!("127.0.0.1:{}", self.ports[5])
    }

    /// The node's name.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    /// The data directory.
    #[must_use]
    pub fn data_dir(&self) -> &Path {
        &self.data_dir
    }

    /// The client port's address.
    #[must_use]
    pub fn client_address(&self) -> String {
        format!("127.0.0.1:{}", self.ports[0])
    }

    /// The URL of the client port.
    #[must_use]
    pub fn client_url(&self) -> String {
        format!("{}://{}", self.scheme(), self.client_address())
    }

    fn scheme(&self) -> &'static str {
        match (self.interface, self.client_tls()) {
            (Interface::Zeo, _) => "zeo",
            (Interface::Etcd, Some("mutual" | "server-only")) => "https",
            (Interface::Etcd, _) => "http",
        }
    }

    /// The address of an etcd node's HA port.
    #[must_use]
    pub fn ha_address(&self) -> String {
        format!("127.0.0.1:{}", self.ports[6])
    }

    /// The address of an etcd node's member port.
    #[must_use]
    pub fn member_address(&self) -> String {
        format!("127.0.0.1:{}", self.ports[7])
    }

    /// The URL of the HA port; empty if the node has none.
    #[must_use]
    pub fn ha_url(&self) -> String {
        if self.interface != Interface::Etcd || self.never_promoted {
            return String::new();
        }
        format!("{}://{}", self.scheme(), self.ha_address())
    }

    /// The address of a ZEO node's read-only port.
    #[must_use]
    pub fn read_only_address(&self) -> String {
        format!("127.0.0.1:{}", self.ports[3])
    }

    /// The peer port's address.
    #[must_use]
    pub fn peer_address(&self) -> String {
        format!("127.0.0.1:{}", self.ports[1])
    }

    /// The control port's address.
    #[must_use]
    pub fn control_address(&self) -> String {
        format!("127.0.0.1:{}", self.ports[2])
    }

    /// The address of the probes and metrics.
    #[must_use]
    pub fn probe_address(&self) -> String {
        format!("127.0.0.1:{}", self.ports[4])
    }

    /// The process ID, if the process was started.
    #[must_use]
    pub fn pid(&self) -> Option<u32> {
        self.child.as_ref().map(Child::id)
    }

    /// Starts the process.
    pub fn start(&mut self, binary: &Path) -> anyhow::Result<()> {
        let log = File::options()
            .create(true)
            .append(true)
            .open(&self.log_file)?;
        let mut command = Command::new(binary);
        match &self.tls {
            Some((dir, clients)) => command
                .arg("--tls-dir")
                .arg(dir)
                .args(["--client-tls", clients])
                .env("STANDBY_SITE_DIR", self.site_dir()),
            None => command.arg("--insecure-loopback"),
        };
        if self.interface == Interface::Zeo {
            command.args([
                "--interface",
                "zeo",
                "--read-only-listen",
                &self.read_only_address(),
            ]);
        }
        if !self.ha_url().is_empty() {
            command.env("STANDBY_HA_LISTEN", self.ha_address());
            command.env("STANDBY_MEMBER_LISTEN", self.member_address());
        }
        let child = command
            .args(["--name", &self.name, "--cluster-id", &self.cluster_id.0])
            .arg("--data-dir")
            .arg(&self.data_dir)
            .args(["--client-listen", &self.client_address()])
            .args(["--peer-listen", &self.peer_address()])
            .args(["--control-listen", &self.control_address()])
            .args(["--probe-listen", &self.probe_address()])
            .args(self.never_promoted.then_some("--never-promote"))
            .env("STANDBY_FEED_LISTEN", self.feed_address())
            .args(&self.flags)
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(log)
            .spawn()
            .with_context(|| format!("cannot start {}", binary.display()))?;
        self.child = Some(child);
        Ok(())
    }

    /// Kills the process with SIGKILL and waits for it to exit.
    pub fn kill(&mut self) -> anyhow::Result<()> {
        if let Some(mut child) = self.child.take() {
            child.kill()?;
            child.wait()?;
        }
        Ok(())
    }

    /// Sends a signal by name.
    pub fn signal(&self, name: &str) -> anyhow::Result<()> {
        let pid = self.pid().context("the process is not running")?;
        let status = Command::new("kill")
            .args([&format!("-{name}"), &pid.to_string()])
            .status()?;
        anyhow::ensure!(status.success(), "kill -{name} {pid} failed");
        Ok(())
    }

    /// Sends SIGSTOP and waits until all threads have stopped. The signal is asynchronous: on a
    /// busy machine, threads keep answering requests for some milliseconds.
    pub fn stop(&self) -> anyhow::Result<()> {
        self.signal("STOP")?;
        let pid = self.pid().context("the process is not running")?;
        for _ in 0..STOP_WAIT_MS {
            if all_threads_stopped(pid)? {
                return Ok(());
            }
            std::thread::sleep(Duration::from_millis(1));
        }
        anyhow::bail!("process {pid} did not stop within {STOP_WAIT_MS} ms")
    }

    /// Whether the process is still running.
    pub fn is_running(&mut self) -> anyhow::Result<bool> {
        let child = self.child.as_mut().context("the process was not started")?;
        Ok(child.try_wait()?.is_none())
    }

    /// Waits for the process to exit.
    pub fn wait(&mut self) -> anyhow::Result<std::process::ExitStatus> {
        let mut child = self.child.take().context("the process is not running")?;
        Ok(child.wait()?)
    }

    /// The log output of all runs of the process.
    #[must_use]
    pub fn log(&self) -> String {
        fs::read_to_string(&self.log_file).unwrap_or_default()
    }

    /// The last lines of its log.
    #[must_use]
    pub fn log_tail(&self) -> String {
        let text = self.log();
        let lines: Vec<_> = text.lines().collect();
        lines[lines.len().saturating_sub(20)..].join("\n")
    }
}

impl Drop for NodeProcess {
    fn drop(&mut self) {
        if let Err(error) = self.kill() {
            eprintln!("{}: {error}", self.name);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn two_processes_never_get_the_same_port() {
        let mut processes = [7, 7].map(PortBlocks::starting_at);
        let mut ports = std::collections::BTreeSet::new();
        for _ in 0..3 * BLOCK_PORTS {
            for process in &mut processes {
                assert!(ports.insert(process.take().expect("a free port")));
            }
        }
    }
}
