//! Load from one stock ZEO client with default settings (`e2e/python/writer.py` or `reader.py`).

use std::process::Stdio;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::Child;

use super::python::{Python, spawn_logged};
use crate::database::Database;
use crate::error::Result;
use standby_workload::{Gap, Load};

/// One transaction of the client.
struct Attempt {
    at_us: i64,
    /// The number that it wrote or read, or `None` if it failed.
    number: Option<u64>,
}

#[derive(Clone, Copy)]
enum Role {
    Writer,
    Reader,
}

/// A client that increments a number, or follows it. Dropping it kills its process.
pub struct Counter {
    _child: Child,
    role: Role,
    attempts: Arc<Mutex<Vec<Attempt>>>,
}

impl Counter {
    /// Starts the client on the host with the Node name `host`. It connects without TLS to the
    /// Service `kind`.
    pub async fn start(db: &Database<'_>, kind: &str, host: &str) -> Result<Self> {
        Self::run(Role::Writer, db, kind, host).await
    }

    /// Like [`Self::start`], for a read-only client. Each new number that it reads counts as an
    /// acknowledgement.
    pub async fn start_reader(db: &Database<'_>, kind: &str, host: &str) -> Result<Self> {
        Self::run(Role::Reader, db, kind, host).await
    }

    async fn run(role: Role, db: &Database<'_>, kind: &str, host: &str) -> Result<Self> {
        let (script, port) = match role {
            Role::Writer => ("writer.py", db.interface.read_write_port()),
            Role::Reader => ("reader.py", db.interface.read_only_port()),
        };
        let address = db.service_address(kind).await?;
        let python = Python::zeo(db.cluster.layout)?.on_host(host);
        let log = python.create_directory(script)?.join("client.log");
        let mut command = python.script(script);
        command.arg(format!("{address}:{port}"));
        command.stdin(Stdio::null()).stdout(Stdio::piped());
        let mut child = spawn_logged(&mut command, &log)?;
        let mut lines = BufReader::new(child.stdout.take().expect("stdout is piped")).lines();
        let attempts = Arc::new(Mutex::new(Vec::new()));
        let shared = attempts.clone();
        tokio::spawn(async move {
            while let Ok(Some(line)) = lines.next_line().await {
                let attempt = line.split_once(' ').and_then(|(at, number)| {
                    Some(Attempt {
                        at_us: at.parse().ok()?,
                        number: number.parse().ok(),
                    })
                });
                shared
                    .lock()
                    .unwrap_or_else(PoisonError::into_inner)
                    .extend(attempt);
            }
        });
        Ok(Self {
            _child: child,
            role,
            attempts,
        })
    }

    fn attempts(&self) -> MutexGuard<'_, Vec<Attempt>> {
        self.attempts.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn commit_times_us(&self) -> Vec<i64> {
        let attempts = self.attempts();
        let commits = attempts.iter().filter(|attempt| attempt.number.is_some());
        commits.map(|attempt| attempt.at_us).collect()
    }

    /// The number of transactions that failed after `since_us`.
    pub fn failures(&self, since_us: i64) -> usize {
        let failed = |attempt: &&Attempt| attempt.at_us > since_us && attempt.number.is_none();
        self.attempts().iter().filter(failed).count()
    }

    /// How often the number went back: an acknowledged commit was lost, or a read was older than an
    /// earlier one.
    pub fn lost(&self) -> usize {
        let mut highest = 0;
        let mut lost = 0;
        for number in self.attempts().iter().filter_map(|attempt| attempt.number) {
            if number <= highest {
                lost += 1;
            }
            highest = highest.max(number);
        }
        lost
    }
}

impl Load for Counter {
    fn request_kind(&self) -> &'static str {
        match self.role {
            Role::Writer => "writes",
            Role::Reader => "reads",
        }
    }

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
