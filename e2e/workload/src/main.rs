//! The load generator, for running in a pod or in a host's network namespace. It reads a plan from
//! standard input or `--plan`, and prints the result as JSON.

// The result goes to standard output.
#![allow(clippy::print_stdout)]

use std::io::{BufRead, Read};
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use clap::Parser;
use standby_workload::{Load, Message, Plan, Workload};
use tokio::sync::mpsc;
use tokio::time::{interval, sleep};

/// Writes to an etcd v3 endpoint, watches it, and checks the result.
#[derive(Parser)]
struct Arguments {
    /// Read the plan from the first line of standard input, and stop when standard input closes.
    #[arg(long, conflicts_with = "plan")]
    interactive: bool,
    /// A file with the plan as JSON.
    #[arg(long, required_unless_present = "interactive")]
    plan: Option<PathBuf>,
    /// How many seconds to write.
    #[arg(long, default_value_t = 10, conflicts_with = "interactive")]
    seconds: u64,
}

/// The interval between reports of the number of acknowledged writes.
const REPORT_INTERVAL: Duration = Duration::from_millis(50);

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<()> {
    let arguments = Arguments::parse();
    match &arguments.plan {
        Some(file) => {
            let text = std::fs::read(file).with_context(|| format!("--plan {}", file.display()))?;
            let workload = Workload::start(serde_json::from_slice(&text)?).await?;
            sleep(Duration::from_secs(arguments.seconds)).await;
            let (_, verdict) = workload.finish().await?;
            println!("{}", serde_json::to_string(&verdict)?);
            ensure!(verdict.is_clean(), "the consistency check failed");
            Ok(())
        }
        None => interactive().await,
    }
}

async fn interactive() -> Result<()> {
    let mut line = String::new();
    std::io::stdin()
        .lock()
        .read_line(&mut line)
        .context("reading the plan")?;
    let plan: Plan = serde_json::from_str(&line).context("reading the plan")?;
    let workload = Workload::start(plan).await?;
    let (closed_sender, mut closed) = mpsc::channel::<()>(1);
    std::thread::spawn(move || {
        // Discard further input and errors. Dropping the sender signals the end of input.
        let _ = std::io::stdin().lock().read_to_end(&mut Vec::new());
        drop(closed_sender);
    });
    let mut report = interval(REPORT_INTERVAL);
    loop {
        tokio::select! {
            _ = closed.recv() => break,
            _ = report.tick() => emit(&Message::Acknowledged(workload.acknowledged()))?,
        }
    }
    let (history, verdict) = workload.finish().await?;
    emit(&Message::Finished { history, verdict })
}

fn emit(message: &Message) -> Result<()> {
    println!("{}", serde_json::to_string(message)?);
    Ok(())
}
