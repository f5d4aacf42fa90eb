//! Write load from one stock ZEO client with default settings (`e2e/python/writer.py`).

use std::process::Stdio;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::Child;

use super::python::{Python, spawn_logged};
use crate::database::Database;
use crate::error::Result;
use standby_workload::{Gap, Load};

/// The time of each attempt, with the number that it wrote if it was acknowledged.
type Attempts = Vec<(i64, Option<u64>)>;

/// A client that increments a number. Dropping it kills its process.
pub struct Writer {
    _child: Child,
    attempts: Arc<Mutex<Attempts>>,
}

impl Writer {
    /// Starts the client on the host with the Node name `host`. It connects without TLS to the
    /// Service `kind`.
    ///
    /// # Panics
    /// Never: its standard output is piped.
    pub async fn start(db: &Database<'_>, kind: &str, host: &str) -> Result<Self> {
        let address = db.service_address(kind).await?;
        let python = Python::zeo(db.cluster.layout)?.on_host(host);
        let log = python.create_directory("writer")?.join("writer.log");
        let mut command = python.script("writer.py");
        command.arg(format!("{address}:{}", db.interface.read_write_port()));
        command.stdin(Stdio::null()).stdout(Stdio::piped());
        let mut child = spawn_logged(&mut command, &log)?;
        let mut lines = BufReader::new(child.stdout.take().expect("stdout is piped")).lines();
        let attempts = Arc::new(Mutex::new(Attempts::new()));
        let shared = attempts.clone();
        tokio::spawn(async move {
            while let Ok(Some(line)) = lines.next_line().await {
                let attempt = line
                    .split_once(' ')
                    .and_then(|(at, number)| Some((at.parse().ok()?, number.parse().ok())));
                shared
                    .lock()
                    .unwrap_or_else(PoisonError::into_inner)
                    .extend(attempt);
            }
        });
        Ok(Self {
            _child: child,
            attempts,
        })
    }

    fn attempts(&self) -> MutexGuard<'_, Attempts> {
        self.attempts.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn commit_times_us(&self) -> Vec<i64> {
        let attempts = self.attempts();
        let commits = attempts.iter().filter(|(_, number)| number.is_some());
        commits.map(|(at_us, _)| *at_us).collect()
    }

    /// The number of transactions that failed after `since_us`.
    pub fn failures(&self, since_us: i64) -> usize {
        let failed = |(at_us, number): &&(i64, Option<u64>)| *at_us > since_us && number.is_none();
        self.attempts().iter().filter(failed).count()
    }

    /// The number of commits that wrote a number again, because an acknowledged one was lost.
    pub fn lost(&self) -> usize {
        let mut highest = 0;
        let mut lost = 0;
        for number in self.attempts().iter().filter_map(|(_, number)| *number) {
            lost += usize::from(number <= highest);
            highest = highest.max(number);
        }
        lost
    }
}

impl Load for Writer {
    fn acknowledged(&self) -> usize {
        self.commit_times_us().len()
    }

    fn last_acknowledged_us(&self) -> i64 {
        self.commit_times_us().last().copied().unwrap_or(0)
    }

    fn longest_gap(&self, since_us: i64) -> Option<Gap> {
        Gap::longest(&self.commit_times_us(), since_us)
    }
}
