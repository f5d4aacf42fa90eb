//! The servers under measurement, all on loopback, without TLS, and with their data on disk.

use std::fs::File;
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use standby_testkit::{ClusterSpec, Interface, LoopbackCluster};
use standby_venv::Venv;

use super::load::Database;
use super::{Setup, failed};
use crate::processes::{ProcessMeter, Usage};
use standby_e2e::error::{Error, Result};

/// Timeout for a server to accept a client after it starts.
const START_TIMEOUT: Duration = Duration::from_mins(5);
/// The interval between connection attempts. It bounds the precision of start times.
const START_POLL: Duration = Duration::from_millis(5);

/// A single server process, which is killed with SIGKILL on drop.
pub struct ServerProcess {
    child: Child,
    log: PathBuf,
    pub database: Database,
}

impl ServerProcess {
    /// Starts `runzeo` with a `FileStorage`.
    pub async fn stock(directory: &Path) -> Result<Self> {
        Self::stock_with(directory, "", "").await
    }

    /// Like [`Self::stock`], with more settings for the server and for the storage.
    pub async fn stock_with(directory: &Path, server: &str, storage: &str) -> Result<Self> {
        let address = free_address()?;
        // By default it would log a warning for each vote that waits behind more than three others.
        let config = format!(
            "<zeo>\naddress {address}\n{server}\n</zeo>\n\
             <filestorage>\npath Data.fs\n{storage}\n</filestorage>\n\
             <eventlog>\nlevel error\n<logfile>\npath STDERR\n</logfile>\n</eventlog>\n"
        );
        let file = directory.join("zeo.conf");
        std::fs::write(&file, config).map_err(Error::file("write", &file))?;
        let mut command = Command::new(venv()?.bin("runzeo"));
        command.arg("-C").arg(file).current_dir(directory);
        Self::start(command, address, directory.join("runzeo.log")).await
    }

    /// Starts a standalone node on `data`.
    pub async fn standalone(node: &Path, data: &Path) -> Result<Self> {
        Self::standalone_with(node, data, &[]).await
    }

    /// Like [`Self::standalone`], with more flags.
    pub async fn standalone_with(node: &Path, data: &Path, flags: &[&str]) -> Result<Self> {
        let address = free_address()?;
        let mut command = Command::new(node);
        command.args([
            "--standalone",
            "--interface",
            "zeo",
            "--client-listen",
            &address,
        ]);
        command.arg("--data-dir").arg(data).args(flags);
        Self::start(command, address, data.with_extension("log")).await
    }

    async fn start(mut command: Command, address: String, log: PathBuf) -> Result<Self> {
        let stderr = File::create(&log).map_err(Error::file("create", &log))?;
        command.stdin(Stdio::null()).stdout(Stdio::null());
        let child = command
            .stderr(stderr)
            .spawn()
            .map_err(|source| Error::Start {
                program: command.get_program().to_string_lossy().into_owned(),
                source,
            })?;
        let database = Database::new(address);
        let mut server = Self {
            child,
            log,
            database,
        };
        let began = Instant::now();
        while let Err(error) = server.database.connect().await {
            let running = matches!(server.child.try_wait(), Ok(None));
            if !running || began.elapsed() > START_TIMEOUT {
                let log = std::fs::read_to_string(&server.log).unwrap_or_default();
                return Err(Error::Unexpected(format!(
                    "{command:?} does not serve: {error}; its log: {log}"
                )));
            }
            tokio::time::sleep(START_POLL).await;
        }
        Ok(server)
    }

    pub fn pid(&self) -> u32 {
        self.child.id()
    }
}

impl Drop for ServerProcess {
    fn drop(&mut self) {
        // These fail only if the process has already exited.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Starts a primary (node 0) and a synchronous standby (node 1).
pub(super) async fn pair(setup: &Setup<'_>, flags: &[&str]) -> Result<(LoopbackCluster, Database)> {
    let spec = ClusterSpec {
        interface: Interface::Zeo,
        nodes: 2,
        parent: Some(&setup.directory),
        flags,
        ..ClusterSpec::default()
    };
    let cluster = LoopbackCluster::start_with(&setup.node, spec)
        .await
        .map_err(failed("start two nodes on loopback"))?;
    let database = Database::new(cluster.node(0).client_address());
    Ok((cluster, database))
}

pub fn venv() -> Result<Venv> {
    Venv::zeo().map_err(failed("install ZEO"))
}

/// A command that runs a script of this directory with the stock ZEO client.
pub fn python(script: &str) -> Result<tokio::process::Command> {
    Ok(python_in(&venv()?, script))
}

/// Like [`python`], in another environment.
pub fn python_in(venv: &Venv, script: &str) -> tokio::process::Command {
    let mut command = venv.python();
    command.arg(
        Path::new(env!("CARGO_MANIFEST_DIR"))
            .join("src/zeo")
            .join(script),
    );
    command.into()
}

/// The current and the peak memory of a process.
pub fn usage(pid: Option<u32>) -> Result<Usage> {
    let pid = pid.and_then(|pid| i32::try_from(pid).ok());
    let pid = pid.ok_or_else(|| Error::Unexpected("the node is not running".to_owned()))?;
    ProcessMeter::begin(pid)?.end(1.0)
}

pub fn free_address() -> Result<String> {
    let address = TcpListener::bind("127.0.0.1:0").and_then(|listener| listener.local_addr());
    Ok(address.map_err(failed("find a free port"))?.to_string())
}
