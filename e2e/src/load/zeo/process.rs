//! The connection to `bank_load.py`: sends requests, and collects events into a history.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::process::Stdio;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::process::{Child, ChildStdin, ChildStdout};
use tokio::sync::oneshot;
use tokio::time::timeout;

use super::history::{Commit, History, Observation};
use super::python::{Python, spawn_logged};
use crate::error::{Error, Result};
use crate::kubernetes::tail;
use crate::limits::CHECK_TIMEOUT;

/// A return value, or the text of an exception.
type Reply = std::result::Result<Value, String>;

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
enum Event {
    Commit(Commit),
    Observation(Observation),
    Damage(String),
    Reply { id: u64, result: Reply },
}

#[derive(Default)]
struct Shared {
    history: History,
    waiting: BTreeMap<u64, oneshot::Sender<Reply>>,
}

/// The running clients. Dropping it kills them.
pub(super) struct Process {
    _child: Child,
    input: tokio::sync::Mutex<ChildStdin>,
    shared: Arc<Mutex<Shared>>,
    next_id: AtomicU64,
    /// The clients' log.
    pub log: PathBuf,
}

impl Process {
    pub async fn start(python: &Python, plan: &Value, log: PathBuf) -> Result<Self> {
        let mut command = python.script("bank_load.py");
        command.stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut child = spawn_logged(&mut command, &log)?;
        let input = child.stdin.take().expect("standard input is piped");
        let output = child.stdout.take().expect("standard output is piped");
        let shared = Arc::default();
        tokio::spawn(collect(output, Arc::clone(&shared)));
        let process = Self {
            _child: child,
            input: input.into(),
            shared,
            next_id: AtomicU64::new(0),
            log,
        };
        process.send(plan).await?;
        Ok(process)
    }

    /// Calls a method of the script's `Load`.
    pub async fn call<T: DeserializeOwned>(&self, method: &str, arguments: Value) -> Result<T> {
        let id = self.next_id.fetch_add(1, Ordering::Relaxed);
        let (sender, reply) = oneshot::channel();
        lock(&self.shared).waiting.insert(id, sender);
        let request = json!({"id": id, "method": method, "arguments": arguments});
        self.send(&request).await?;
        let problem = match timeout(CHECK_TIMEOUT, reply).await {
            Ok(Ok(Ok(value))) => return Ok(serde_json::from_value(value)?),
            Ok(Ok(Err(exception))) => exception,
            Ok(Err(_)) => format!("the process exited:\n{}", tail(&self.log)),
            Err(_) => format!("no reply within {CHECK_TIMEOUT:?}"),
        };
        Err(Error::Unexpected(format!(
            "ZEO clients, {method}: {problem} (see {})",
            self.log.display()
        )))
    }

    /// Inspects the history so far.
    pub fn with_history<T>(&self, inspect: impl FnOnce(&History) -> T) -> T {
        inspect(&lock(&self.shared).history)
    }

    async fn send(&self, message: &Value) -> Result<()> {
        let mut input = self.input.lock().await;
        let written = input.write_all(format!("{message}\n").as_bytes()).await;
        written
            .map_err(|_| Error::Unexpected(format!("the ZEO clients exited:\n{}", tail(&self.log))))
    }
}

fn lock(shared: &Mutex<Shared>) -> MutexGuard<'_, Shared> {
    shared.lock().unwrap_or_else(PoisonError::into_inner)
}

async fn collect(output: ChildStdout, shared: Arc<Mutex<Shared>>) {
    let mut lines = BufReader::new(output).lines();
    while let Ok(Some(line)) = lines.next_line().await {
        // For example, a negative counter.
        let event = serde_json::from_str(&line)
            .unwrap_or_else(|error| Event::Damage(format!("{error} in the event {line}")));
        let mut shared = lock(&shared);
        match event {
            Event::Commit(commit) => shared.history.commits.push(commit),
            Event::Observation(read) => shared.history.observations.push(read),
            Event::Damage(text) => shared.history.damage.push(text),
            Event::Reply { id, result } => {
                if let Some(sender) = shared.waiting.remove(&id) {
                    // The caller may have timed out.
                    let _ = sender.send(result);
                }
            }
        }
    }
    lock(&shared).waiting.clear();
}
