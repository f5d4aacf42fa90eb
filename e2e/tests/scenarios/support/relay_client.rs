//! A client of either interface that writes to `db-relay` with its library's default settings.

use std::path::PathBuf;
use std::time::Duration;

use k8s_openapi::api::core::v1::Pod;
use standby_e2e::cluster::host::Host;
use standby_e2e::command::poll_until;
use standby_e2e::database::Database;
use standby_e2e::error::{Error, Result, ensure};
use standby_e2e::faults;
use standby_e2e::interface::Interface;
use standby_e2e::kubernetes::tail;
use standby_e2e::limits::FAILOVER_TIMEOUT;
use standby_e2e::load::application::{Address, Application};
use standby_e2e::load::default_client::{DefaultClient, Settings};
use standby_e2e::load::zeo::python::spawn_logged;
use standby_e2e::paths::repository;
use standby_venv::Venv;
use standby_workload::{Gap, Load, now_us};
use tokio::process::Child;

/// More than the writes that may have been acknowledged just before a fault.
const WRITES: usize = 10;
const SETTINGS: Settings = Settings {
    // The manual's longest deadline.
    deadline: Duration::from_secs(5),
    observe: true,
};

pub enum RelayClient {
    Etcd(Box<DefaultClient>),
    Zeo(Box<ZeoClient>),
}

pub struct ZeoClient {
    log: PathBuf,
    _process: Child,
    _application: Application,
}

impl RelayClient {
    /// Starts a client in the network of `host`.
    pub async fn on_host(db: &Database<'_>, host: Host) -> Result<Self> {
        Self::start(db, Application::new(db).await?.on_host(&host.node())).await
    }

    /// Starts a client in the network of a pod that has the container `app`.
    pub async fn in_pod(db: &Database<'_>, pod: &Pod) -> Result<Self> {
        let process = faults::container_processes(db.cluster, pod, "app")?[0];
        Self::start(db, Application::new(db).await?.in_pod_of(process)?).await
    }

    async fn start(db: &Database<'_>, application: Application) -> Result<Self> {
        let client = match db.interface {
            Interface::Etcd => {
                let endpoints = Address::of_relay(db).await?.endpoints(db).await?;
                let client = DefaultClient::start_as(application, &endpoints, SETTINGS).await?;
                Self::Etcd(Box::new(client))
            }
            Interface::Zeo => Self::Zeo(Box::new(ZeoClient::start(db, application)?)),
        };
        client.wait_for_writes().await?;
        Ok(client)
    }

    /// Waits for further writes.
    pub async fn wait_for_writes(&self) -> Result<()> {
        match self {
            Self::Etcd(client) => client.wait_for_acks(WRITES).await,
            Self::Zeo(client) => {
                let wanted = client.acknowledgements().len() + WRITES;
                poll_until("commits through the relay", FAILOVER_TIMEOUT, async || {
                    let is_writing = client.acknowledgements().len() >= wanted;
                    is_writing.then_some(()).ok_or_else(|| tail(&client.log))
                })
                .await
            }
        }
    }

    /// Waits for further writes, and prints and returns their longest pause since `since_us`.
    pub async fn pause_since(&self, title: &str, since_us: i64) -> Result<Duration> {
        self.wait_for_writes().await?;
        let gap = match self {
            Self::Etcd(client) => client.longest_gap(since_us),
            Self::Zeo(client) => Gap::longest(&client.acknowledgements(), since_us),
        };
        let gap = gap.ok_or_else(|| Error::Unexpected("no write succeeded".to_owned()))?;
        let pause = Duration::from_micros(gap.to_us.abs_diff(gap.from_us));
        let failures = self.failures().len();
        eprintln!(
            "       {title}: writes paused for {pause:.1?}; {failures} failed requests so far"
        );
        Ok(pause)
    }

    /// Runs `fault`, and requires that writes pause for less than `limit` until it has returned and
    /// they have resumed.
    pub async fn expect_pause_below<T>(
        &self,
        limit: Duration,
        title: &str,
        fault: impl AsyncFnOnce() -> Result<T>,
    ) -> Result<T> {
        let since_us = now_us();
        let outcome = fault().await?;
        let pause = self.pause_since(title, since_us).await?;
        ensure(pause < limit, || {
            format!("{title}: writes paused for {pause:?}, which is not below {limit:?}")
        })?;
        Ok(outcome)
    }

    /// The errors of all failed requests.
    pub fn failures(&self) -> Vec<String> {
        match self {
            Self::Etcd(client) => client.failures(0),
            Self::Zeo(client) => client.lines("failed "),
        }
    }

    pub fn expect_failures(&self, at_most: usize) -> Result<()> {
        let failures = self.failures();
        ensure(failures.len() <= at_most, || {
            format!("more than {at_most} requests failed: {failures:?}")
        })
    }

    /// Stops the client. With etcd, it requires every acknowledged write, and its watch event.
    pub async fn finish(self, db: &Database<'_>) -> Result<()> {
        let Self::Etcd(client) = self else {
            return Ok(());
        };
        let verdict = client.finish(&db.target().await?).await?;
        ensure(verdict.is_clean(), || format!("{verdict:?}"))
    }
}

impl ZeoClient {
    fn start(db: &Database<'_>, application: Application) -> Result<Self> {
        let venv = Venv::zeo().map_err(Error::file("install", "ZEO"))?;
        let mut command = application.command(&venv.bin("python"));
        command
            .arg(repository().join("e2e/python/relay_client.py"))
            .arg(db.interface.read_write_port().to_string())
            .arg(application.directory());
        let log = application.directory().join("client.log");
        Ok(Self {
            _process: spawn_logged(&mut command, &log)?,
            log,
            _application: application,
        })
    }

    fn lines(&self, prefix: &str) -> Vec<String> {
        let log = std::fs::read_to_string(&self.log).unwrap_or_default();
        let lines = log.lines().filter_map(|line| line.strip_prefix(prefix));
        lines.map(str::to_owned).collect()
    }

    fn acknowledgements(&self) -> Vec<i64> {
        let lines = self.lines("ok ");
        lines.iter().filter_map(|time| time.parse().ok()).collect()
    }
}
