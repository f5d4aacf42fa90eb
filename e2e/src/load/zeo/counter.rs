//! Load from one stock ZEO client with default settings (`e2e/python/writer.py` or `reader.py`).

use std::process::Stdio;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::Child;

use super::python::{Python, spawn_logged};
use crate::database::Database;
use crate::error::Result;
use standby_workload::{Gap, Load};

/// The time of each attempt, with the number that it wrote or read if it succeeded.
type Attempts = Vec<(i64, Option<u64>)>;

/// A client that increments a number, or follows it. Dropping it kills its process.
pub struct Counter {
    _child: Child,
    attempts: Arc<Mutex<Attempts>>,
}

impl Counter {
    /// Starts the client on the host with the Node name `host`. It connects without TLS to the
    /// Service `kind`.
    pub async fn start(db: &Database<'_>, kind: &str, host: &str) -> Result<Self> {
        Self::run(
            "writer.py",
            db,
            (kind, db.interface.read_write_port()),
            host,
        )
        .await
    }

    /// Like [`Self::start`], for a read-only client. Each new number that it reads counts as an
    /// acknowledgement.
    pub async fn start_reader(db: &Database<'_>, kind: &str, host: &str) -> Result<Self> {
        Self::run("reader.py", db, (kind, db.interface.read_only_port()), host).await
    }

    async fn run(
        script: &str,
        db: &Database<'_>,
        (kind, port): (&str, u16),
        host: &str,
    ) -> Result<Self> {
        let address = db.service_address(kind).await?;
        let python = Python::zeo(db.cluster.layout)?.on_host(host);
        let log = python.create_directory(script)?.join("client.log");
        let mut command = python.script(script);
        command.arg(format!("{address}:{port}"));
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

    /// How often the number went back: an acknowledged commit was lost, or a read was older than an
    /// earlier one.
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

impl Load for Counter {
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
