//! Runs the workload as a `standby-workload` process in a host's network namespace.

use std::path::Path;
use std::process::Stdio;

use serde::{Deserialize, Serialize};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader, Lines};
use tokio::process::{Child, ChildStdin, ChildStdout, Command};
use tokio::time::timeout;

use super::check::Verdict;
use super::history::History;
use super::plan::Plan;
use crate::limits::{CHECK_TIMEOUT, FAILOVER_TIMEOUT};
use standby_e2e_base::error::{Error, Result};

const BINARY: &str = "standby-workload";

/// A message from the load generator process, as one line of JSON.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Message {
    /// The number of writes acknowledged so far.
    Acknowledged(usize),
    /// The final result.
    Finished {
        /// The recorded history.
        history: History,
        /// The result of checking it.
        verdict: Verdict,
    },
}

/// A workload in a child process. Closing its standard input stops it.
pub struct RemoteWorkload {
    child: Child,
    input: ChildStdin,
    output: Lines<BufReader<ChildStdout>>,
}

impl RemoteWorkload {
    /// Starts the process in the given network namespace.
    ///
    /// # Panics
    /// Never: its standard input and output are piped.
    pub async fn start(binary: &Path, plan: &Plan, namespace: &str) -> Result<Self> {
        let mut child = Command::new("nsenter")
            .arg(format!("--net=/run/netns/{namespace}"))
            .arg(binary)
            .arg("--interactive")
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .kill_on_drop(true)
            .spawn()
            .map_err(|source| Error::Start {
                program: binary.display().to_string(),
                source,
            })?;
        let mut input = child.stdin.take().expect("standard input is piped");
        let mut plan = serde_json::to_vec(plan)?;
        plan.push(b'\n');
        input
            .write_all(&plan)
            .await
            .map_err(Error::file("write to", &binary))?;
        let stdout = child.stdout.take().expect("standard output is piped");
        Ok(Self {
            child,
            input,
            output: BufReader::new(stdout).lines(),
        })
    }

    /// Waits until `count` writes in total have been acknowledged.
    pub async fn acknowledged(&mut self, count: usize) -> Result<()> {
        let wait = async {
            loop {
                if let Message::Acknowledged(so_far) = read(&mut self.output).await?
                    && so_far >= count
                {
                    return Ok(());
                }
            }
        };
        timeout(FAILOVER_TIMEOUT, wait)
            .await
            .map_err(|_| Error::Timeout {
                what: format!("{count} acknowledged writes from the load generator"),
                waited: FAILOVER_TIMEOUT,
                last: String::new(),
            })?
    }

    /// Stops the load and returns its history and verdict.
    pub async fn finish(self) -> Result<(History, Verdict)> {
        let Self {
            mut child,
            input,
            mut output,
        } = self;
        drop(input);
        let wait = async {
            loop {
                if let Message::Finished { history, verdict } = read(&mut output).await? {
                    return Ok((history, verdict));
                }
            }
        };
        let done = timeout(CHECK_TIMEOUT * 2, wait)
            .await
            .map_err(|_| Error::Timeout {
                what: "the load generator to finish".to_owned(),
                waited: CHECK_TIMEOUT * 2,
                last: String::new(),
            })?;
        // The result has been read, so the exit status does not matter.
        let _ = child.wait().await;
        done
    }
}

async fn read(output: &mut Lines<BufReader<ChildStdout>>) -> Result<Message> {
    let line = output
        .next_line()
        .await
        .map_err(Error::file("read from", BINARY))?;
    let line = line.ok_or_else(|| Error::Unexpected("the load generator exited".to_owned()))?;
    serde_json::from_str(&line).map_err(Error::from)
}
