//! An archiver's process, and the stub operator's session with it.

use std::fs::File;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context as _, anyhow, ensure};
use standby_control::archive::SITE;
use standby_control::v1;
use tempfile::TempDir;
use tokio::process::{Child, Command};

use crate::{Certificates, LoopbackCluster, Polling, Session, Validity, free_port};

/// The name in the certificate of the control port.
const NAME: &str = "archiver";
/// Timeout for anything that an archiver does, including a large base backup.
const TIMEOUT: Duration = Duration::from_mins(3);
/// Interval between polls of its report.
const POLL_MS: u64 = 10;

/// A running archiver, which is killed on drop.
pub struct Archiver {
    child: Child,
    dir: TempDir,
    session: Session,
    config: v1::ArchiveConfig,
    /// The timeout of [`Archiver::wait`].
    pub timeout: Duration,
}

impl LoopbackCluster {
    /// Opens the feed ports, as the operator does for backups.
    pub async fn enable_backups(&mut self) -> anyhow::Result<()> {
        for at in 0..self.nodes.len() {
            self.feeds.entry(at).or_default().sites = vec![v1::FeedSite {
                name: SITE.to_owned(),
                may_take_over: false,
            }];
        }
        self.push(&[]).await
    }

    /// Starts an archiver with `flags`, which name the store. Its sources are all nodes, in order.
    pub async fn start_archiver(&self, flags: &[String]) -> anyhow::Result<Archiver> {
        let dir = tempfile::tempdir()?;
        let address = format!("127.0.0.1:{}", free_port()?);
        let mut command = Command::new(&self.binary);
        command.args(["archive", "--cluster-id", &self.cluster_id.0]);
        command.args([
            self.nodes[0].interface().flag(),
            "--control-listen",
            &address,
        ]);
        if let Some(certificates) = &self.certificates {
            let tls = dir.path().join("tls");
            let site = dir.path().join("site");
            certificates.for_server(NAME, &tls)?;
            certificates.for_site(SITE, &site, Validity::Current)?;
            command
                .arg("--tls-dir")
                .arg(tls)
                .arg("--site-dir")
                .arg(site);
        }
        command.args(flags).stdout(Stdio::null()).kill_on_drop(true);
        let mut child = command
            .stderr(File::create(dir.path().join("log"))?)
            .spawn()?;
        let tls = self
            .certificates
            .as_ref()
            .map(Certificates::operator)
            .transpose()?;
        let connected = Polling::new(TIMEOUT, POLL_MS).find("its control port", async || {
            ensure!(child.try_wait()?.is_none(), "it exited");
            Ok(Session::connect(&address, NAME, tls.clone()).await.ok())
        });
        let session = connected.await.map_err(|error| {
            anyhow!(
                "the archiver did not start: {error}; its log: {}",
                log(dir.path())
            )
        })?;
        let source = |at| self.feed_source(at, v1::FeedSourceKind::Home);
        let config = v1::ArchiveConfig {
            sources: (0..self.nodes.len()).map(source).collect(),
            base_after_unix_ms: 0,
        };
        session
            .send_command(v1::order::Order::Archive(config.clone()))
            .await;
        Ok(Archiver {
            child,
            dir,
            session,
            config,
            timeout: TIMEOUT,
        })
    }
}

fn log(dir: &Path) -> String {
    std::fs::read_to_string(dir.join("log")).unwrap_or_default()
}

impl Archiver {
    /// The process ID.
    pub fn pid(&self) -> anyhow::Result<i32> {
        Ok(self
            .child
            .id()
            .context("the archiver has exited")?
            .try_into()?)
    }

    /// Waits for the process to exit.
    pub async fn wait_for_exit(mut self) -> anyhow::Result<std::process::ExitStatus> {
        Ok(tokio::time::timeout(TIMEOUT, self.child.wait()).await??)
    }

    /// Its log output.
    #[must_use]
    pub fn log(&self) -> String {
        log(self.dir.path())
    }

    /// Changes its configuration.
    pub async fn configure(&mut self, change: impl FnOnce(&mut v1::ArchiveConfig)) {
        change(&mut self.config);
        let order = v1::order::Order::Archive(self.config.clone());
        self.session.send_command(order).await;
    }

    /// Waits until a report that the archiver builds after this call satisfies `wanted`.
    pub async fn wait(
        &self,
        what: &str,
        wanted: impl Fn(&v1::ArchiveReport) -> bool,
    ) -> anyhow::Result<v1::ArchiveReport> {
        let asked = self.session.ping().await;
        let found = Polling::new(self.timeout, POLL_MS).find(what, async || {
            let report = self.session.report();
            let archive = report.archive.unwrap_or_default();
            if report.answers >= asked && wanted(&archive) {
                return Ok(Some(archive));
            }
            ensure!(!self.session.is_closed(), "it exited before {what}");
            self.session.ping().await;
            Ok(None)
        });
        found.await.map_err(|error| {
            let report = self.session.report().archive.unwrap_or_default();
            anyhow!(
                "the archiver: {error}; its report: {report:?}; its log: {}",
                self.log()
            )
        })
    }

    /// Waits until everything that the primary has committed can be restored.
    pub async fn catch_up(&self, cluster: &LoopbackCluster) -> anyhow::Result<v1::ArchiveReport> {
        let commit = cluster
            .fresh_report(cluster.primary().await?)
            .await?
            .commit_index;
        let history = cluster.view()?.loss.map_or(0, |loss| loss.epoch.0);
        let has_all =
            |range: &v1::RestorableRange| range.history == history && range.until_index >= commit;
        self.wait("the commit index", |report| {
            report.restorable.last().is_some_and(has_all)
        })
        .await
    }

    /// Requests a base backup, and returns the time that it must cover.
    pub async fn request_base(&mut self) -> anyhow::Result<u64> {
        let after = self
            .wait("a listing", |report| report.listed)
            .await?
            .base_covers_unix_ms
            + 1;
        self.configure(|config| config.base_after_unix_ms = after)
            .await;
        Ok(after)
    }

    /// Requests a base backup, and waits for it.
    pub async fn take_base(&mut self) -> anyhow::Result<v1::ArchiveReport> {
        let after = self.request_base().await?;
        self.wait("a new base backup", |report| {
            report.base_covers_unix_ms >= after
        })
        .await
    }
}
