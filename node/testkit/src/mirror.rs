//! A mirror's process, and the stub operator's session with it.

use std::fs::File;
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, anyhow, ensure};
use rustls::ClientConfig;
use standby_control::v1::{self, MirrorAnswer, MirrorGoal, MirrorReport};
use standby_core::identity;
use tempfile::TempDir;
use tokio::process::{Child, Command};

use crate::{Certificates, LoopbackCluster, Polling, Session, free_port};

/// How to wait for anything that a mirror does.
const POLLING: Polling = Polling::new(Duration::from_secs(90), 10);

/// A mirror, which is killed on drop.
pub struct Mirror {
    running: Option<(Child, Session)>,
    command: Command,
    address: String,
    tls: Option<Arc<ClientConfig>>,
    config: v1::MirrorConfig,
    dir: TempDir,
}

impl LoopbackCluster {
    /// Starts a mirror with `flags`, which name the source. Its targets are all nodes, in order.
    pub async fn start_mirror(&self, flags: &[String]) -> anyhow::Result<Mirror> {
        self.start_mirror_for(flags, MirrorGoal::Follow, "").await
    }

    /// Like [`Self::start_mirror`], with `goal` in the first configuration.
    pub async fn start_mirror_for(
        &self,
        flags: &[String],
        goal: MirrorGoal,
        token: &str,
    ) -> anyhow::Result<Mirror> {
        let dir = tempfile::tempdir()?;
        let address = format!("127.0.0.1:{}", free_port()?);
        let mut command = Command::new(&self.binary);
        command.args(["mirror", "--cluster-id", &self.cluster_id.0]);
        command.args(["--control-listen", &address]).args(flags);
        if let Some(certificates) = &self.certificates {
            certificates.for_peer(identity::MIRROR, dir.path())?;
            command.arg("--tls-dir").arg(dir.path());
        }
        command.stdout(Stdio::null()).kill_on_drop(true);
        command.stderr(File::create(dir.path().join("log"))?);
        let targets = self.nodes.iter().map(|node| v1::FeedSource {
            name: node.name().to_owned(),
            address: node.control_address(),
            kind: 0,
        });
        let mut mirror = Mirror {
            running: None,
            command,
            address,
            tls: self
                .certificates()
                .map(Certificates::operator)
                .transpose()?,
            config: v1::MirrorConfig {
                targets: targets.collect(),
                goal: goal.into(),
                request: token.to_owned(),
                // Most tests compare the cluster with its source afterwards.
                leave_source_running: true,
            },
            dir,
        };
        mirror.restart().await?;
        Ok(mirror)
    }
}

impl Mirror {
    /// Kills the process with SIGKILL.
    pub async fn kill(&mut self) -> anyhow::Result<()> {
        if let Some((mut child, _)) = self.running.take() {
            child.kill().await?;
        }
        Ok(())
    }

    /// Replaces the process, and gives it the last configuration.
    pub async fn restart(&mut self) -> anyhow::Result<()> {
        self.kill().await?;
        let mut child = self.command.spawn()?;
        let connected = POLLING.find("its control port", async || {
            ensure!(child.try_wait()?.is_none(), "it exited");
            Ok(
                Session::connect(&self.address, identity::MIRROR, self.tls.clone())
                    .await
                    .ok(),
            )
        });
        let session = connected.await.map_err(|error| {
            anyhow!("the mirror did not start: {error}; its log: {}", self.log())
        })?;
        self.running = Some((child, session));
        self.request(self.config.goal(), &self.config.request.clone())
            .await;
        Ok(())
    }

    /// The log output of all its processes.
    #[must_use]
    pub fn log(&self) -> String {
        std::fs::read_to_string(self.dir.path().join("log")).unwrap_or_default()
    }

    /// Makes later requests finish only once the source is stopped, as the plain command does.
    pub fn require_stopped_source(&mut self) {
        self.config.leave_source_running = false;
    }

    /// Sets the goal, without waiting.
    pub async fn request(&mut self, goal: MirrorGoal, token: &str) {
        self.config.goal = goal.into();
        token.clone_into(&mut self.config.request);
        if let Some((_, session)) = &self.running {
            session
                .send_command(v1::order::Order::Mirror(self.config.clone()))
                .await;
        }
    }

    /// Sets the goal, and waits for the answer. An error starts with its reason, in brackets.
    pub async fn reach(&mut self, goal: MirrorGoal, token: &str) -> anyhow::Result<MirrorAnswer> {
        self.request(goal, token).await;
        let report = self
            .wait("an answer", |report| report.answer.is_some())
            .await?;
        let answer = report.answer.unwrap_or_default();
        let reason = &answer.failure_reason;
        ensure!(reason.is_empty(), "[{reason}] {}", answer.message);
        Ok(answer)
    }

    /// Waits until a report that the mirror builds after this call satisfies `wanted`.
    pub async fn wait(
        &self,
        what: &str,
        wanted: impl Fn(&MirrorReport) -> bool,
    ) -> anyhow::Result<MirrorReport> {
        let (_, session) = self.running.as_ref().context("the mirror was killed")?;
        let asked = session.ping().await;
        let found = POLLING.find(what, async || {
            let report = session.report();
            let mirror = report.mirror.unwrap_or_default();
            if report.answers >= asked && wanted(&mirror) {
                return Ok(Some(mirror));
            }
            ensure!(!session.is_closed(), "it exited before {what}");
            session.ping().await;
            Ok(None)
        });
        // The lifecycle test never blames an injected fault for an error that says "crashed".
        found.await.map_err(|error| { let report = session.report().mirror.unwrap_or_default();
            anyhow!("the mirror crashed or did not report: {error}; its report: {report:?}; its log: {}",
                self.log()
            )
        })
    }
}
