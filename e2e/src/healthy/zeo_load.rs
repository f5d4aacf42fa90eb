//! The soak's ZEO clients (`e2e/python/documents.py`), which use the relay of one host.

use std::process::Stdio;
use std::sync::{Arc, Mutex, PoisonError};

use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::{Child, Command};

use super::Tally;
use crate::cluster::layout::HOSTS;
use crate::command;
use crate::database::Database;
use crate::error::{Error, Result};
use crate::limits::CHECK_TIMEOUT;
use crate::load::zeo::python::{Python, spawn_logged};

pub(super) struct ZeoLoad {
    process: Child,
    tally: Arc<Mutex<Tally>>,
}

impl ZeoLoad {
    pub(super) async fn start(db: &Database<'_>) -> Result<Self> {
        let (mut command, directory) = script(db, "load", "relay").await?;
        command.stdout(Stdio::piped());
        let mut process = spawn_logged(&mut command, &directory.join("client.log"))?;
        let mut lines = BufReader::new(process.stdout.take().expect("stdout is piped")).lines();
        let tally = Arc::<Mutex<Tally>>::default();
        let shared = Arc::clone(&tally);
        tokio::spawn(async move {
            while let Ok(Some(line)) = lines.next_line().await {
                let mut tally = shared.lock().unwrap_or_else(PoisonError::into_inner);
                match line.as_str() {
                    "ok" => tally.succeeded += 1,
                    _ => tally.failed += 1,
                }
            }
        });
        Ok(Self { process, tally })
    }

    pub(super) fn tally(&self) -> Tally {
        *self.tally.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Stops the clients. Fails if they had ended before.
    pub(super) async fn finish(mut self) -> Result<()> {
        match self.process.try_wait()? {
            Some(status) => Err(Error::Unexpected(format!("the ZEO clients: {status}"))),
            None => Ok(self.process.kill().await?),
        }
    }
}

/// A line for each document, with its transaction and a checksum of its text and its blob.
pub(super) async fn contents(db: &Database<'_>) -> Result<Vec<String>> {
    let (command, _) = script(db, "list", "rw").await?;
    let listing = command::output(command, CHECK_TIMEOUT).await?;
    Ok(listing.lines().map(String::from).collect())
}

/// The script's command `verb` for a Service of `db`, and its working directory.
async fn script(
    db: &Database<'_>,
    verb: &str,
    service: &str,
) -> Result<(Command, std::path::PathBuf)> {
    let layout = db.cluster.layout;
    let python = Python::zeo(layout)?.on_host(&layout.node_name(HOSTS[1]));
    let directory = python.create_directory(verb)?;
    let file = directory.join("target.json");
    let target = serde_json::to_string(&db.target_of(service).await?)?;
    std::fs::write(&file, target).map_err(Error::file("write", &file))?;
    let mut command = python.script("documents.py");
    command.arg(verb).arg(&directory).stdin(Stdio::null());
    Ok((command, directory))
}
