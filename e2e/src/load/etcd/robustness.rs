//! The traffic of etcd's own robustness tests, which has leases, compactions and transactions on
//! several keys. A Go program (`e2e/go/judge/robustness`) runs it and checks its history.
//!
//! The store must be empty, have no other writers, and accept plaintext clients.

use std::path::PathBuf;
use std::process::Stdio;
use std::sync::{Arc, Mutex, PoisonError};

use futures::future::LocalBoxFuture;
use standby_api::addresses::MEMBER_PORTS;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::{Child, Command};

use super::checker::Verdict;
use crate::cluster::host::Host;
use crate::database::{Database, manifest};
use crate::error::{Error, Result, ensure};
use crate::kubernetes::{pod_address, tail};
use crate::limits::CHECKER_TIMEOUT;
use crate::load::checked::{CheckedWorkload, Outcome};
use crate::load::zeo::python::spawn_logged;
use crate::paths::cache_directory;
use crate::programs;
use crate::progress::Progress;
use standby_workload::{Gap, Load, Target, local_revision, now_us};

/// The names of etcd's traffic mixes.
pub const MIXES: [&str; 2] = ["Kubernetes", "EtcdPutDeleteLease"];

/// The port on which every node serves every request.
const HA_PORT: u16 = 2384;

/// The manifest of a cluster for this load. etcd's recording client cannot use TLS.
pub fn plaintext_manifest(name: &str) -> String {
    manifest(name) + crate::database::PLAINTEXT
}

fn program() -> Result<PathBuf> {
    Ok(programs::build_history_checker(&Progress::new())?.path("robustness"))
}

/// A running mix. Dropping it kills its process.
pub struct RobustnessLoad {
    child: Child,
    /// The time at which a watch first saw each revision. It is used as the time of the acknowledgment.
    commits_us: Arc<Mutex<Vec<i64>>>,
    /// Holds the log and the verdict, and the history if it is not clean.
    directory: PathBuf,
}

impl RobustnessLoad {
    /// Starts one of [`MIXES`] on `-ha`, and on the HA port of each of the current pods.
    pub async fn start(db: &Database<'_>, mix: &str) -> Result<Self> {
        let service = db.service_address("ha").await?;
        let mut endpoints = vec![format!("{service}:{}", db.interface.read_write_port())];
        for node in db.status().await?.nodes {
            let pod = db.pod(&node.name).await?;
            endpoints.push(format!("{}:{HA_PORT}", pod_address(&pod)?));
        }
        Self::spawn(Command::new(program()?), db, mix, &endpoints)
    }

    /// Starts one of [`MIXES`] on the member ports of the relay on `host`.
    pub async fn on_member_ports(db: &Database<'_>, mix: &str, host: Host) -> Result<Self> {
        let service = db.service_address("relay").await?;
        let endpoints = MEMBER_PORTS.map(|port| format!("{service}:{port}"));
        let mut command = Command::new("nsenter");
        command
            .arg(format!("--net=/run/netns/{}", host.node()))
            .arg(program()?);
        Self::spawn(command, db, mix, &endpoints)
    }

    fn spawn(
        mut command: Command,
        db: &Database<'_>,
        mix: &str,
        endpoints: &[String],
    ) -> Result<Self> {
        let name = format!("{}-{}", db.namespace, now_us());
        let directory = cache_directory().join("histories").join(name);
        std::fs::create_dir_all(&directory).map_err(Error::file("create", &directory))?;

        command
            .args(["-mix", mix, "-endpoints", &endpoints.join(",")])
            .arg("-verdict")
            .arg(directory.join("verdict.json"))
            .arg("-report")
            .arg(directory.join("report"))
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .kill_on_drop(true);
        let mut child = spawn_logged(&mut command, &directory.join("log"))?;
        let output = child.stdout.take().expect("standard output is piped");
        let commits_us = Arc::new(Mutex::new(Vec::new()));
        let shared = commits_us.clone();
        tokio::spawn(async move {
            let mut lines = BufReader::new(output).lines();
            while let Ok(Some(line)) = lines.next_line().await {
                // etcd's validator also prints here, when it finds a difference.
                match line.parse() {
                    Ok(at_us) => shared
                        .lock()
                        .unwrap_or_else(PoisonError::into_inner)
                        .push(at_us),
                    Err(_) => eprintln!("       {line}"),
                }
            }
        });
        Ok(Self {
            child,
            commits_us,
            directory,
        })
    }

    fn with_commits<T>(&self, inspect: impl FnOnce(&[i64]) -> T) -> T {
        let commits_us = self.commits_us.lock();
        inspect(&commits_us.unwrap_or_else(PoisonError::into_inner))
    }

    /// Stops the traffic and waits for the verdict.
    async fn finish(mut self) -> Result<Verdict> {
        drop(self.child.stdin.take());
        let status = tokio::time::timeout(CHECKER_TIMEOUT, self.child.wait()).await;
        let log = self.directory.join("log");
        let succeeded = matches!(status, Ok(Ok(status)) if status.success());
        ensure(succeeded, || {
            format!("no verdict ({status:?}): {}", tail(&log))
        })?;
        let file = self.directory.join("verdict.json");
        let text = std::fs::read(&file).map_err(Error::file("read", &file))?;
        let mut verdict: Verdict = serde_json::from_slice(&text)?;
        if verdict.clean {
            std::fs::remove_dir_all(&self.directory)
                .map_err(Error::file("remove", &self.directory))?;
        } else {
            let kept = format!("kept in {}", self.directory.display());
            verdict.problems.get_or_insert_default().push(kept);
        }
        Ok(verdict)
    }
}

impl Load for RobustnessLoad {
    fn acknowledged(&self) -> usize {
        self.with_commits(<[i64]>::len)
    }

    fn last_acknowledged_us(&self) -> i64 {
        self.with_commits(|times_us| times_us.last().copied().unwrap_or(0))
    }

    fn longest_gap(&self, since_us: i64) -> Option<Gap> {
        self.with_commits(|times_us| Gap::longest(times_us, since_us))
    }
}

impl CheckedWorkload for RobustnessLoad {
    fn position<'a>(&'a self, target: &'a Target) -> LocalBoxFuture<'a, Result<i64>> {
        Box::pin(local_revision(target))
    }

    fn check(self: Box<Self>, _name: &str) -> LocalBoxFuture<'_, Result<Outcome>> {
        Box::pin(async { Ok(self.finish().await?.into()) })
    }

    fn check_at<'a>(self: Box<Self>, _db: &'a Database<'_>) -> LocalBoxFuture<'a, Result<Outcome>> {
        let reason = "etcd's recording clients cannot move to a recreated cluster";
        Box::pin(async { Err(Error::Unexpected(reason.to_owned())) })
    }
}
