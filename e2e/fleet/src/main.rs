//! The fleet process: reads commands from standard input and writes responses to standard output.

use std::io::{BufRead, Write};

use anyhow::{Context as _, Result};
use standby_fleet::command::{Answer, Command};
use standby_fleet::serve::Fleet;
use tokio::sync::mpsc;

/// The maximum number of commands that have been read but not yet executed.
const COMMANDS_QUEUED_MAX: usize = 64;

// A single thread bounds the fleet's CPU usage and leaves the rest to the operator.
#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<()> {
    let (send, mut commands) = mpsc::channel(COMMANDS_QUEUED_MAX);
    std::thread::spawn(move || {
        for line in std::io::stdin().lock().lines().map_while(Result::ok) {
            if send.blocking_send(line).is_err() {
                return;
            }
        }
    });
    let mut fleet = Fleet::default();
    let mut answers = std::io::stdout().lock();
    // Exit when standard input closes.
    while let Some(line) = commands.recv().await {
        let answer = match serde_json::from_str::<Command>(&line) {
            Ok(command) => fleet.execute(command).await,
            Err(error) => Answer::Failed(format!("{error} in {line}")),
        };
        let mut text = serde_json::to_string(&answer).context("cannot serialize the response")?;
        text.push('\n');
        answers.write_all(text.as_bytes())?;
        answers.flush()?;
    }
    Ok(())
}
