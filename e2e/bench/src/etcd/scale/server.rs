//! A standalone node or a single-member etcd on loopback, and what it uses.

use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::{Duration, Instant};

use etcd_client::{Client, ConnectOptions, Txn};
use futures::{StreamExt as _, TryStreamExt as _};
use procfs::ProcError;
use procfs::process::Process;
use standby_testkit::EtcdUrls;
use tempfile::TempDir;
use tokio::process::{Child, Command};

use standby_e2e::error::{Error, Result, ensure};
use standby_e2e::limits::{BENCH_START_TIMEOUT, COMMAND_TIMEOUT, GONE_TIMEOUT};

/// Much shorter than a start, whose time it rounds up.
const START_POLL: Duration = Duration::from_millis(10);
const QUOTA_BYTES: u64 = 8 << 30;
const WRITES_IN_FLIGHT: usize = 32;
/// The kernel counts CPU time in ticks of 10 ms, so short work is repeated for this long.
const CPU_MS_MIN: f64 = 500.0;

/// Starts the servers of one side of the comparison.
pub struct Launcher<'a> {
    pub name: &'static str,
    is_etcd: bool,
    program: &'a Path,
    parent: &'a Path,
}

/// A server with its own data. Dropping it kills the process and removes the data.
pub struct Server {
    child: Child,
    command: Command,
    pub url: String,
    directory: TempDir,
}

impl<'a> Launcher<'a> {
    pub const fn standby(program: &'a Path, parent: &'a Path) -> Self {
        Self {
            name: "standby",
            is_etcd: false,
            program,
            parent,
        }
    }

    pub const fn etcd(program: &'a Path, parent: &'a Path) -> Self {
        Self {
            name: "etcd",
            is_etcd: true,
            program,
            parent,
        }
    }

    /// Starts an empty server.
    pub async fn start(&self) -> Result<Server> {
        self.start_with(&[format!("--quota-backend-bytes={QUOTA_BYTES}")])
            .await
    }

    /// Starts an empty server with `flags`.
    pub async fn start_with(&self, flags: &[String]) -> Result<Server> {
        let directory = tempfile::tempdir_in(self.parent);
        let directory = directory.map_err(Error::file("create a directory in", self.parent))?;
        let cluster = [EtcdUrls::on_loopback(0, "http", "http")?];
        let url = cluster[0].client.clone();
        let mut command = Command::new(self.program);
        if self.is_etcd {
            command
                .args(cluster[0].flags(&cluster))
                .arg("--log-level=error");
        } else {
            let address = url.trim_start_matches("http://");
            command.args(["--standalone", "--client-listen", address]);
        }
        let log = directory.path().join("log");
        command
            .args(flags)
            .arg("--data-dir")
            .arg(directory.path().join("data"))
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(std::fs::File::create(&log).map_err(Error::file("create", &log))?)
            .kill_on_drop(true);
        let mut server = Server {
            child: spawn(&mut command)?,
            command,
            url,
            directory,
        };
        server.await_read().await?;
        Ok(server)
    }
}

fn spawn(command: &mut Command) -> Result<Child> {
    command.spawn().map_err(|source| Error::Start {
        program: command.as_std().get_program().display().to_string(),
        source,
    })
}

impl Server {
    /// A client with a connection of its own.
    pub async fn client(&self) -> Result<Client> {
        let options = ConnectOptions::new().with_timeout(COMMAND_TIMEOUT);
        Ok(Client::connect([&self.url], Some(options)).await?)
    }

    /// Waits until the server answers a linearizable read.
    pub async fn await_read(&mut self) -> Result<()> {
        let began = Instant::now();
        loop {
            let read = async { Ok::<_, Error>(self.client().await?.get("any", None).await?) };
            let Err(error) = read.await else {
                return Ok(());
            };
            let is_running = matches!(self.child.try_wait(), Ok(None));
            ensure(is_running && began.elapsed() < BENCH_START_TIMEOUT, || {
                let log = std::fs::read_to_string(self.directory.path().join("log"));
                let log = log.unwrap_or_default();
                format!("the server did not start: {error}; its log: {log}")
            })?;
            tokio::time::sleep(START_POLL).await;
        }
    }

    /// Kills the process with SIGKILL, and returns how long a new one takes to answer a read.
    pub async fn restart(&mut self) -> Result<Duration> {
        self.kill().await?;
        let began = Instant::now();
        self.launch()?;
        self.await_read().await?;
        Ok(began.elapsed())
    }

    pub async fn kill(&mut self) -> Result<()> {
        tokio::time::timeout(GONE_TIMEOUT, self.child.kill())
            .await
            .map_err(|_| Error::Unexpected("the server did not exit after SIGKILL".to_owned()))?
            .map_err(Error::file("kill the server of", self.directory.path()))
    }

    /// Starts a new process, without waiting for it to serve.
    pub fn launch(&mut self) -> Result<()> {
        self.child = spawn(&mut self.command)?;
        Ok(())
    }

    pub fn pid(&self) -> u32 {
        self.child.id().unwrap_or_default()
    }

    pub fn data_dir(&self) -> PathBuf {
        self.directory.path().join("data")
    }

    /// Runs the transactions, several at a time.
    pub async fn write(&self, transactions: impl Iterator<Item = Txn>) -> Result<()> {
        let kv = self.client().await?.kv_client();
        let writes = futures::stream::iter(transactions).map(|txn| {
            let mut kv = kv.clone();
            async move { kv.txn(txn).await.map(drop) }
        });
        let writes = writes.buffer_unordered(WRITES_IN_FLIGHT);
        Ok(writes.try_collect::<()>().await?)
    }

    pub fn inspect<T>(
        &self,
        read: impl Fn(&Process) -> std::result::Result<T, ProcError>,
    ) -> Result<T> {
        let id = self.pid().cast_signed();
        let found = Process::new(id).and_then(|process| read(&process));
        found.map_err(|error| Error::Unexpected(format!("cannot inspect process {id}: {error}")))
    }

    /// The resident memory without mapped files, which the kernel can reclaim.
    pub fn anonymous_bytes(&self) -> Result<f64> {
        let kib = self.inspect(Process::status)?.rssanon.unwrap_or_default();
        Ok(f64::from(u32::try_from(kib).unwrap_or(u32::MAX)) * 1024.0)
    }

    pub(super) fn cpu_ms(&self) -> Result<f64> {
        let stat = self.inspect(Process::stat)?;
        let ms = (stat.utime + stat.stime) * 1_000 / procfs::ticks_per_second();
        Ok(Duration::from_millis(ms).as_secs_f64() * 1_000.0)
    }

    /// The server's CPU time for one call of `work`, in milliseconds.
    pub async fn cpu_ms_of(&self, mut work: impl AsyncFnMut() -> Result<()>) -> Result<f64> {
        let before = self.cpu_ms()?;
        let mut calls = 0.0;
        loop {
            work().await?;
            calls += 1.0;
            let used = self.cpu_ms()? - before;
            if used >= CPU_MS_MIN {
                return Ok(used / calls);
            }
        }
    }
}
