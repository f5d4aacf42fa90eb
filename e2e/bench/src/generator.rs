//! A load generator that prints a line once it is ready, and then answers each line on its standard
//! input with a line of JSON. That keeps its setup out of the measurement.

use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader, Lines};
use tokio::process::{Child, ChildStdout, Command};

use crate::rounds::Report;
use standby_e2e::limits::BENCH_STEP_TIMEOUT;
use standby_e2e::programs::Programs;

/// How long a generator runs before the measurement.
pub const WARM_UP: Duration = Duration::from_secs(1);
const EXITED: &str = "the load generator exited; see its output above";

/// A running generator, which is killed on drop.
pub struct Generator {
    child: Child,
    output: Lines<BufReader<ChildStdout>>,
    pub pid: u32,
}

/// The writes of the Kubernetes mix during some time.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Window {
    #[serde(flatten)]
    pub report: Report,
    pub writes: u32,
    failures: u32,
    max_ms: f64,
    /// The revision that all watches have reached.
    #[serde(skip_serializing)]
    pub watched_revision: i64,
}

impl Generator {
    pub async fn start(mut command: Command) -> Result<Self> {
        command.stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut child = command.kill_on_drop(true).spawn()?;
        let output = BufReader::new(child.stdout.take().context("no output")?).lines();
        let pid = child.id().context("no process ID")?;
        let mut generator = Self { child, output, pid };
        generator.line().await?;
        Ok(generator)
    }

    /// Creates the `objects` that are missing, and starts the Kubernetes mix on them.
    pub async fn kubernetes(
        programs: &Programs,
        endpoints: &str,
        objects: u64,
        flags: &[String],
    ) -> Result<Self> {
        let mut command = Command::new(programs.path("kubemix"));
        command
            .args(["-endpoints", endpoints, "-objects", &objects.to_string()])
            .args(flags);
        let generator = Self::start(command).await?;
        tokio::time::sleep(WARM_UP).await;
        Ok(generator)
    }

    async fn line(&mut self) -> Result<String> {
        let line = tokio::time::timeout(BENCH_STEP_TIMEOUT, self.output.next_line()).await;
        line.context("waiting for the load generator")??
            .context(EXITED)
    }

    pub async fn ask<T: DeserializeOwned>(&mut self) -> Result<T> {
        let input = self.child.stdin.as_mut().context("no input")?;
        input.write_all(b"\n").await.context(EXITED)?;
        Ok(serde_json::from_str(&self.line().await?)?)
    }

    /// Measures the Kubernetes mix while `work` runs, and for `at_least` that long.
    pub async fn during(
        &mut self,
        at_least: Duration,
        work: impl Future<Output = Result<()>>,
    ) -> Result<Window> {
        self.ask::<Window>().await?;
        let work = tokio::time::timeout(BENCH_STEP_TIMEOUT, work);
        tokio::join!(work, tokio::time::sleep(at_least)).0??;
        let window: Window = self.ask().await?;
        ensure!(window.writes > 0, "no write succeeded");
        Ok(window)
    }
}
