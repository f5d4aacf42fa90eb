//! Runs external programs with a timeout and without a shell, and polls for conditions.

use std::ffi::OsStr;
use std::process::{Output, Stdio};
use std::time::Duration;

use tokio::process::Command;
use tokio::time::{Instant, sleep, timeout};

use crate::error::{Error, Result};
use crate::limits::{COMMAND_TIMEOUT, POLL_INTERVAL};

/// Runs a program within [`COMMAND_TIMEOUT`] and returns its standard output.
pub async fn run<A: AsRef<OsStr>>(program: &str, arguments: &[A]) -> Result<String> {
    let mut command = Command::new(program);
    command.args(arguments);
    output(command, COMMAND_TIMEOUT).await
}

/// Runs a command line, split at single spaces. Arguments must not contain spaces.
pub async fn line(line: &str) -> Result<String> {
    let mut args = line.split(' ');
    let program = args.next().unwrap_or_default();
    run(program, &args.collect::<Vec<_>>()).await
}

/// Runs a command without stdin and returns its output, whatever the exit code. Kills it after
/// `limit`.
pub async fn run_unchecked(command: &mut Command, limit: Duration) -> Result<Output> {
    let display = display(command);
    command.stdin(Stdio::null()).kill_on_drop(true);
    timeout(limit, command.output())
        .await
        .map_err(|_| Error::Timeout {
            what: format!("`{display}` to exit"),
            waited: limit,
            last: String::new(),
        })?
        .map_err(|source| Error::Start {
            program: display,
            source,
        })
}

/// Runs a command within `limit` and returns its standard output. A non-zero exit code is an error.
pub async fn output(mut command: Command, limit: Duration) -> Result<String> {
    let output = run_unchecked(&mut command, limit).await?;
    let stdout = String::from_utf8_lossy(&output.stdout).into_owned();
    if output.status.success() {
        return Ok(stdout);
    }
    let stderr = String::from_utf8_lossy(&output.stderr).trim().to_owned();
    Err(Error::Failed {
        command: display(&command),
        status: output.status.to_string(),
        stderr: if stderr.is_empty() {
            stdout.trim().to_owned()
        } else {
            stderr
        },
    })
}

/// Formats a command for messages, without shell quoting.
pub fn display(command: &Command) -> String {
    let command = command.as_std();
    let mut text = command.get_program().to_string_lossy().into_owned();
    for argument in command.get_args() {
        text.push(' ');
        text.push_str(&argument.to_string_lossy());
    }
    text
}

/// Calls `check` every [`POLL_INTERVAL`] until it returns `Ok`. Its last `Err` describes the
/// observed state and becomes part of the timeout error.
pub async fn poll_until<T, F, Fut>(what: &str, limit: Duration, mut check: F) -> Result<T>
where
    F: FnMut() -> Fut,
    Fut: Future<Output = std::result::Result<T, String>>,
{
    let deadline = Instant::now() + limit;
    let mut last = "the first poll did not return".to_owned();
    loop {
        match timeout(deadline.saturating_duration_since(Instant::now()), check()).await {
            Ok(Ok(found)) => return Ok(found),
            Ok(Err(observed)) => last = observed,
            // Keep the previous observation, which is more informative.
            Err(_) => {}
        }
        if Instant::now() >= deadline {
            return Err(Error::Timeout {
                what: what.to_owned(),
                waited: limit,
                last,
            });
        }
        sleep(POLL_INTERVAL).await;
    }
}
