//! Controls the `standby-fleet` process, which simulates the storage nodes.

use std::path::Path;
use std::process::Stdio;

use standby_fleet::command::{Answer, Command, Counters};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader, Lines};
use tokio::process::{Child, ChildStdin, ChildStdout};
use tokio::sync::Mutex;
use tokio::time::timeout;

use standby_e2e::error::{Error, Result};
use standby_e2e::limits::COMMAND_TIMEOUT;

/// The running fleet. Dropping it kills it.
pub struct Fleet {
    child: Child,
    pipes: Mutex<Pipes>,
}

struct Pipes {
    commands: ChildStdin,
    answers: Lines<BufReader<ChildStdout>>,
}

impl Fleet {
    /// Starts the fleet, without any nodes.
    ///
    /// # Panics
    /// Never: its standard input and output are piped.
    pub fn start(program: &Path) -> Result<Self> {
        let start = |source| Error::Start {
            program: program.display().to_string(),
            source,
        };
        let mut child = tokio::process::Command::new(program)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .kill_on_drop(true)
            .spawn()
            .map_err(start)?;
        let commands = child.stdin.take().expect("standard input is piped");
        let answers = child.stdout.take().expect("standard output is piped");
        Ok(Self {
            child,
            pipes: Mutex::new(Pipes {
                commands,
                answers: BufReader::new(answers).lines(),
            }),
        })
    }

    /// The process ID.
    pub fn process(&self) -> Result<i32> {
        let process = self.child.id().and_then(|id| i32::try_from(id).ok());
        process.ok_or_else(|| Error::Unexpected("the fleet process has exited".to_owned()))
    }

    /// Sends a command and waits for it to complete.
    pub async fn execute(&self, command: &Command) -> Result<()> {
        match self.request(command).await? {
            Answer::Failed(why) => Err(Error::Unexpected(format!("simulated nodes: {why}"))),
            Answer::Done | Answer::Counted(_) | Answer::WritableSince(_) => Ok(()),
        }
    }

    /// Fetches the fleet's traffic counters.
    pub async fn count(&self) -> Result<Counters> {
        match self.request(&Command::Count).await? {
            Answer::Counted(counters) => Ok(counters),
            other => Err(Error::Unexpected(format!("simulated nodes: {other:?}"))),
        }
    }

    /// Since when each cluster has accepted writes, or `None` if it accepts none.
    pub async fn writable_since_us(&self) -> Result<Vec<Option<i64>>> {
        match self.request(&Command::Writes).await? {
            Answer::WritableSince(times) => Ok(times),
            other => Err(Error::Unexpected(format!("simulated nodes: {other:?}"))),
        }
    }

    async fn request(&self, command: &Command) -> Result<Answer> {
        let mut pipes = self.pipes.lock().await;
        let line = serde_json::to_string(command)? + "\n";
        let exchange = async {
            pipes.commands.write_all(line.as_bytes()).await?;
            pipes.answers.next_line().await
        };
        let answer = timeout(COMMAND_TIMEOUT, exchange)
            .await
            .map_err(|_| Error::Timeout {
                what: "the fleet process to respond".to_owned(),
                waited: COMMAND_TIMEOUT,
                last: String::new(),
            })?
            .map_err(Error::file("communicate with", "standby-fleet"))?;
        let exited = || Error::Unexpected("the fleet process has exited".to_owned());
        Ok(serde_json::from_str(&answer.ok_or_else(exited)?)?)
    }
}
