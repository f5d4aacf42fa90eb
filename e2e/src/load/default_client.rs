//! Write load from etcd's Go client with its default settings (`e2e/go/client`). It has no
//! keepalives or connect timeout, and is never recreated to get it through a fault.

mod report;

use std::path::PathBuf;
use std::process::Stdio;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use futures::future::LocalBoxFuture;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::process::{Child, ChildStdin};

use self::report::Report;
use crate::command::poll_until;
use crate::database::Database;
use crate::error::{Error, Result, ensure};
use crate::kubernetes::tail;
use crate::limits::{FAILOVER_TIMEOUT, WATCH_SETTLE};
use crate::load::application::{Address, Application};
use crate::load::zeo::python::spawn_logged;
use crate::programs;
use crate::progress::Progress;
use standby_workload::{Gap, Load, Target, Verdict, compare, compare_writes, now_us, read_back};

/// The number of writers, which share one client.
pub const WRITERS: usize = 4;

/// What a client does besides writing, and how long it waits.
#[derive(Clone, Copy, Debug)]
pub struct Settings {
    /// The deadline of each request.
    pub deadline: Duration,
    /// Whether it also runs a watch and linearizable reads.
    pub observe: bool,
}

/// A running client. Dropping it kills its process.
pub struct DefaultClient {
    _child: Child,
    /// Its certificates and names.
    pub application: Application,
    input: ChildStdin,
    report: Arc<Mutex<Report>>,
    prefix: String,
    log: PathBuf,
    observe: bool,
}

impl DefaultClient {
    /// Starts a client of `db` on the host with the Node name `host`, and waits for its first
    /// writes.
    pub async fn start(
        db: &Database<'_>,
        address: Address,
        host: &str,
        settings: Settings,
    ) -> Result<Self> {
        let endpoints = address.endpoints(db).await?;
        let start = async || {
            let application = Application::new(db).await?.on_host(host);
            Self::start_as(application, &endpoints, settings).await
        };
        if address != Address::HighAvailability {
            return start().await;
        }
        // For a moment after a change of roles, kube-proxy still leads `-ha` to the new primary.
        let on_follower = async || {
            let client = start().await?;
            let mut primary = db.target().await?.long_timeout_client().await?;
            let answer = primary.get("any", None).await?;
            let primary = answer.header().map(etcd_client::ResponseHeader::member_id);
            Ok::<_, Error>((primary != Some(client.member())).then_some(client))
        };
        poll_until(
            "-ha to lead to a follower",
            FAILOVER_TIMEOUT * 2,
            async || {
                let client = on_follower().await.map_err(|error| error.to_string())?;
                client.ok_or_else(|| "it leads to the primary".to_owned())
            },
        )
        .await
    }

    /// Like [`DefaultClient::start`], for any server.
    ///
    /// # Panics
    /// Never: its standard input and output are piped.
    pub async fn start_as(
        application: Application,
        endpoints: &[String],
        settings: Settings,
    ) -> Result<Self> {
        let program = programs::build_default_client(&Progress::new())?;
        let prefix = format!("client-{}/", now_us());
        let log = application.directory().join("client.log");
        let mut command = application.command(&program);
        command
            .arg("-tls")
            .arg(application.directory())
            .arg(format!("-endpoints={}", endpoints.join(",")))
            .arg(format!("-prefix={prefix}"))
            .arg(format!("-writers={WRITERS}"))
            .arg(format!("-deadline={}ms", settings.deadline.as_millis()))
            .arg(format!("-observe={}", settings.observe))
            .stdin(Stdio::piped())
            .stdout(Stdio::piped());
        let mut child = spawn_logged(&mut command, &log)?;
        let output = child.stdout.take().expect("standard output is piped");
        let report = Arc::new(Mutex::new(Report::default()));
        let shared = report.clone();
        tokio::spawn(async move {
            let mut lines = BufReader::new(output).lines();
            while let Ok(Some(line)) = lines.next_line().await {
                let mut report = shared.lock().unwrap_or_else(PoisonError::into_inner);
                report.add(&line);
            }
        });
        let client = Self {
            input: child.stdin.take().expect("standard input is piped"),
            _child: child,
            application,
            report,
            prefix,
            log,
            observe: settings.observe,
        };
        client.wait_for_all_clients(0).await?;
        Ok(client)
    }

    fn with_report<T>(&self, inspect: impl FnOnce(&Report) -> T) -> T {
        inspect(&self.report.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// Polls the report, and adds the client's log to a timeout.
    async fn wait_until(&self, what: &str, holds: impl Fn(&Report) -> bool) -> Result<()> {
        poll_until(what, FAILOVER_TIMEOUT, async || {
            let done = self.with_report(&holds).then_some(());
            done.ok_or_else(|| tail(&self.log))
        })
        .await
    }

    /// The ID of the member that the client is connected to.
    pub fn member(&self) -> u64 {
        self.with_report(|report| report.member)
    }

    /// The errors of the requests that failed after `since_us`.
    pub fn failures(&self, since_us: i64) -> Vec<String> {
        self.with_report(|report| report.failures(since_us))
    }

    /// The errors with which watch streams have ended.
    pub fn ended_watches(&self) -> Vec<String> {
        self.with_report(|report| report.ended_watches.clone())
    }

    /// Stops sending requests, and waits for the outcome of those in flight. The watch continues.
    pub async fn stop(&mut self) -> Result<()> {
        let written = self.input.write_all(b"stop\n").await;
        written
            .map_err(|_| Error::Unexpected(format!("the client exited:\n{}", tail(&self.log))))?;
        self.wait_until("the client to stop", |report| report.stopped)
            .await
    }

    /// Like [`DefaultClient::finish`], but fails unless every request succeeded and the history is
    /// clean. The error starts with `title`.
    pub async fn finish_without_failure(mut self, db: &Database<'_>, title: &str) -> Result<()> {
        self.stop().await?;
        let failed = self.failures(0);
        ensure(failed.is_empty(), || {
            format!("{title}: requests failed with {failed:?}")
        })?;
        let verdict = self.finish(&db.target().await?).await?;
        ensure(verdict.is_clean(), || format!("{title}: {verdict:?}"))
    }

    /// Stops the client, reads its keys back from `target`, and checks its history.
    pub async fn finish(mut self, target: &Target) -> Result<Verdict> {
        self.stop().await?;
        if let Some(line) = self.with_report(|report| report.invalid.clone()) {
            return Err(Error::Unexpected(format!("the client printed {line}")));
        }
        let stored = read_back(target, &self.prefix).await?;
        if !self.observe {
            return Ok(self.with_report(|report| compare_writes(&report.history, &stored)));
        }
        let last = stored.values().map(|one| one.revision).max();
        // Events that are still missing after the timeout count as missed.
        let _ = poll_until("the watch to catch up", WATCH_SETTLE, async || {
            let seen =
                self.with_report(|report| report.history.seen.last().map(|seen| seen.revision));
            (seen >= last).then_some(()).ok_or_else(String::new)
        })
        .await;
        Ok(self.with_report(|report| compare(&report.history, &stored)))
    }
}

impl Load for DefaultClient {
    fn acknowledged(&self) -> usize {
        self.with_report(|report| report.history.acknowledged())
    }

    fn last_acknowledged_us(&self) -> i64 {
        self.with_report(|report| report.history.last_acknowledged_us())
    }

    fn longest_gap(&self, since_us: i64) -> Option<Gap> {
        self.with_report(|report| report.history.longest_gap(since_us))
    }

    fn wait_for_all_clients(&self, since_us: i64) -> LocalBoxFuture<'_, Result<()>> {
        Box::pin(self.wait_until("every writer to succeed", move |report| {
            report.writers_since(since_us) == WRITERS
        }))
    }
}
