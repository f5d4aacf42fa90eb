//! Thousands of etcd's Go clients, each with its own connections and one watch (`e2e/go/watchers`).

use std::process::Stdio;
use std::time::Duration;

use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader, Lines};
use tokio::process::{Child, ChildStdin, ChildStdout};
use tokio::time::timeout;

use crate::error::{Error, Result};
use crate::kubernetes::tail;
use crate::load::application::Application;
use crate::load::zeo::python::spawn_logged;
use crate::programs;
use crate::progress::Progress;

const LOG: &str = "watchers.log";
const STEP_TIMEOUT: Duration = Duration::from_mins(5);

/// The clients of one application. Dropping this kills their process.
pub struct Watchers {
    _process: Child,
    application: Application,
    input: ChildStdin,
    output: Lines<BufReader<ChildStdout>>,
}

impl Watchers {
    /// Starts `count` clients whose requests have this `deadline`, and waits until all watch.
    ///
    /// # Panics
    /// Never: the program's standard input and output are piped.
    pub async fn start(
        application: Application,
        endpoints: &[String],
        count: usize,
        deadline: Duration,
    ) -> Result<Self> {
        let mut command = application.command(&programs::build_watchers(&Progress::new())?);
        command
            .arg(format!("-endpoints={}", endpoints.join(",")))
            .arg(format!("-count={count}"))
            .arg(format!("-deadline={}ms", deadline.as_millis()))
            .arg("-tls")
            .arg(application.directory())
            .stdin(Stdio::piped())
            .stdout(Stdio::piped());
        let mut process = spawn_logged(&mut command, &application.directory().join(LOG))?;
        let output = process.stdout.take().expect("standard output is piped");
        let mut watchers = Self {
            input: process.stdin.take().expect("standard input is piped"),
            output: BufReader::new(output).lines(),
            _process: process,
            application,
        };
        watchers.write().await?;
        Ok(watchers)
    }

    /// Has every client write its key, and see that in its watch. Returns the number of failed requests.
    pub async fn write(&mut self) -> Result<usize> {
        self.ask("write").await
    }

    /// Has the clients write in turn, at a steady rate, while `work` runs. Returns its result, and the
    /// number of failed requests.
    pub async fn write_during<T>(&mut self, work: impl Future<Output = T>) -> Result<(T, usize)> {
        self.ask("start").await?;
        let result = work.await;
        Ok((result, self.ask("stop").await?))
    }

    /// The percentage of a sample of reads that the busiest server answers.
    pub async fn busiest_percent(&mut self) -> Result<usize> {
        self.ask("read").await
    }

    /// The end of the program's log, which has the errors of the first failed requests.
    pub fn log(&self) -> String {
        tail(&self.application.directory().join(LOG))
    }

    async fn ask(&mut self, command: &str) -> Result<usize> {
        self.input
            .write_all(format!("{command}\n").as_bytes())
            .await?;
        let line = timeout(STEP_TIMEOUT, self.output.next_line()).await;
        if let Ok(Ok(Some(line))) = &line
            && let Ok(number) = line.parse()
        {
            return Ok(number);
        }
        Err(Error::Unexpected(format!(
            "the clients answered {command} with {line:?}\n{}",
            self.log()
        )))
    }
}
