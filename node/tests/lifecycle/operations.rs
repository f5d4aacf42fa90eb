//! The operations that run in the background, each with the check of its result.

use std::cell::RefCell;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::rc::Rc;
use std::time::Duration;

use anyhow::{Context as _, Result};
use rand::RngExt as _;
use rand::rngs::StdRng;
use standby_core::CLOCK_EVERY_MS;
use standby_node::replication::unix_ms;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::process::Command;
use tokio::sync::Mutex;
use tokio::time::timeout;

use crate::compare::Output;
use crate::database::{Database, Source};
use crate::drill::SOURCE_FLAG;
use crate::history::{Archived, Expected, Fault, History, State};
use crate::migration::Migration;
use crate::process::{in_time, node, pause, run};
use crate::world::{DELETION_DELAY_MS, Setup};

/// The share of the writes that are rewinds.
const REWIND_SHARE: f64 = 0.06;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operation {
    RestoreLatest,
    RestoreTime,
    RestoreMark,
    Drill,
    Verify,
    Export,
    Pack,
    Flood,
}

/// What the schedule shares with the operations.
pub struct Shared<D> {
    pub database: Rc<D>,
    pub setup: Setup,
    pub dir: PathBuf,
    pub history: RefCell<History>,
    /// The primary's client address.
    pub address: RefCell<String>,
    /// The archive's directory.
    pub bucket: RefCell<PathBuf>,
    /// Held while a write is in doubt.
    pub writing: Mutex<()>,
    /// Results to compare at the end, when the oracle knows the outcome of every write.
    pub outputs: RefCell<Vec<Output>>,
    /// The migration that the seed starts with, until the writer takes it and runs it.
    pub migration: RefCell<Option<Migration>>,
}

impl<D: Database> Shared<D> {
    fn primary(&self) -> String {
        self.address.borrow().clone()
    }

    pub fn store_flags(&self) -> [String; 2] {
        [
            format!("--url={}", self.bucket.borrow().display()),
            format!("--encryption-dir={}/keys", self.dir.display()),
        ]
    }

    /// Repeats `work` for as long as a fault explains its failure.
    pub async fn retry<T>(
        &self,
        what: &str,
        mut work: impl AsyncFnMut() -> Result<T>,
    ) -> Result<T> {
        loop {
            let started_ms = unix_ms();
            match in_time(work()).await {
                Ok(done) => return Ok(done),
                Err(error) => {
                    let mut history = self.history.borrow_mut();
                    let faults = history.faults_between(started_ms, unix_ms());
                    history.explain(what, &error, &faults)?;
                }
            }
            pause(100).await;
        }
    }

    /// Imports the oracle's file if there is one, and then writes until it is dropped.
    pub async fn write(&self, mut rng: StdRng) -> Result<()> {
        if let Some(migration) = self.migration.take() {
            Box::pin(self.migrate(migration, &mut rng)).await?;
        }
        if self.history.borrow().is_active(Fault::Import) {
            let kill_after = Duration::from_millis(rng.random_range(0..4_000));
            let follows = !kill_after.as_millis().is_multiple_of(3);
            let import = || self.retry("Import", async || self.import(follows).await);
            if let Ok(result) = timeout(kill_after, import()).await {
                result??;
            } else {
                self.history.borrow_mut().note("Import killed", "");
                pause(rng.random_range(0..1_000)).await;
                import().await??;
            }
            let mut history = self.history.borrow_mut();
            history.finish_import();
            let last = history.head;
            let kind = if follows { "Follow" } else { "Import" };
            history.note(format!("{kind} succeeded"), format!("state {last}"));
        }
        loop {
            pause(if rng.random_bool(0.05) { 500 } else { 50 }).await;
            let _writing = self.writing.lock().await;
            let sent_ms = unix_ms();
            let (write, mark) = if rng.random_bool(REWIND_SHARE) {
                let Some(written) = Box::pin(self.rewind(&mut rng)).await? else {
                    continue;
                };
                written
            } else {
                let write = self.database.draw(&mut rng)?;
                let send = async || D::send(&self.primary(), &write).await;
                let mark = self.retry("Write", send).await?;
                (write, mark)
            };
            let acknowledged_ms = unix_ms();
            let contents = self.database.apply(write, mark)?;
            let mut history = self.history.borrow_mut();
            let parent = Some(history.head);
            let head = history.states.len();
            history.states.push(State {
                parent,
                mark,
                contents,
                sent_ms,
                acknowledged_ms,
            });
            history.head = head;
            history.note("Write", format!("state {head}, {}", D::mark_flag(mark)));
        }
    }

    /// Imports over a slow link, so that a small file overlaps many steps. A fault may explain the
    /// outer error, after which the import is retried. The inner error fails the test.
    async fn import(&self, follows: bool) -> Result<Result<()>> {
        let sent = RefCell::new(Vec::new());
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let forward = async |mut client: TcpStream| {
            let mut server = TcpStream::connect(self.primary()).await?;
            server.set_nodelay(true)?;
            client.set_nodelay(true)?;
            let (mut requests, mut to_client) = client.split();
            let (mut replies, mut to_server) = server.split();
            let upload = async {
                let mut bytes = [0; 256];
                while let Ok(count @ 1..) = requests.read(&mut bytes).await {
                    sent.borrow_mut().extend_from_slice(&bytes[..count]);
                    let _ = to_server.write_all(&bytes[..count]).await;
                    pause(count as u64 / 6).await;
                }
                let _ = to_server.shutdown().await;
                std::future::pending().await
            };
            // The link ends when the server closes its side, because an import keeps a lost
            // connection open.
            tokio::select! {
                result = upload => result,
                result = tokio::io::copy(&mut replies, &mut to_client) => result,
            }
        };
        let link = async {
            loop {
                // The error is ignored, because the import itself reports a broken connection.
                let _ = forward(listener.accept().await?.0).await;
            }
        };
        let address = listener.local_addr()?.to_string();
        let result = tokio::select! {
            result = crate::zeo::import(&self.dir, &address, follows) => result,
            result = link => result,
        };
        let has_begun = String::from_utf8_lossy(&sent.take()).contains("set_importing");
        let may_end = |error| {
            let faults = [Fault::FullDisk, Fault::Damage];
            !(follows && has_begun) || faults.iter().any(|fault| fault.is_named_by(error))
        };
        if result.as_ref().is_err_and(|error| !may_end(error)) {
            return Ok(result.context("a following import must continue through an outage"));
        }
        result.map(Ok)
    }

    /// Runs an operation, aimed at the state `target` if it takes one. Returns whether it succeeded.
    pub async fn attempt(
        &self,
        operation: Operation,
        target: usize,
        rng: &mut StdRng,
    ) -> Result<bool> {
        let dir = tempfile::TempDir::with_prefix_in("copy-", &self.dir)?.keep();
        let attempt = Attempt::new(&self.history.borrow(), operation, target);
        let address = self.primary();
        let time = standby_archive::rfc3339(attempt.time_ms);
        let result = in_time(async {
            Ok(match operation {
                Operation::RestoreLatest => Some(self.restore_latest(&dir, rng).await?),
                Operation::RestoreTime => {
                    let flags = [SOURCE_FLAG, "--time", &time];
                    Some(self.restore(&dir, &flags, rng).await?)
                }
                Operation::RestoreMark => {
                    let flags = [SOURCE_FLAG, &D::mark_flag(attempt.mark)];
                    Some(self.restore(&dir, &flags, rng).await?)
                }
                Operation::Drill => Some(self.drill(&dir, rng).await?),
                Operation::Verify => {
                    let flags = ["verify", SOURCE_FLAG];
                    self.read_archive(&dir, &flags).await.map(|()| None)?
                }
                Operation::Export => Some(D::export(&address, &dir).await?),
                Operation::Pack => self.pack(&attempt).await.map(|()| None)?,
                Operation::Flood => D::flood(&address).await.map(|()| None)?,
            })
        });
        let result = result.await;
        let mut history = self.history.borrow_mut();
        let detail = format!("(state {target}, {time}, {})", dir.display());
        match result {
            Ok(source) => {
                history.note(format!("{operation:?} succeeded"), &detail);
                self.outputs
                    .borrow_mut()
                    .extend(source.map(|source| Output {
                        origin: format!("{operation:?} {detail}"),
                        source,
                        expected: attempt.expected(&history),
                        kept_from: history.kept_from,
                    }));
                Ok(true)
            }
            Err(error) => {
                let faults = attempt.faults(&history, self.setup.retention_ms);
                history
                    .explain(&format!("{operation:?}"), &error, &faults)
                    .context(detail)?;
                Ok(false)
            }
        }
    }

    async fn pack(&self, attempt: &Attempt) -> Result<()> {
        let mark = D::pack_mark(attempt.mark, attempt.time_ms.min(unix_ms()));
        let kept_from = self.history.borrow().kept_from.max(mark);
        self.history.borrow_mut().kept_from = kept_from;
        D::pack(&self.primary(), mark).await
    }

    /// Sometimes kills the first run, and runs the command again on what that left.
    pub async fn restore(&self, dir: &Path, target: &[&str], rng: &mut StdRng) -> Result<Source> {
        let flags = [&["restore", "--revisions=keep", "--if-empty"], target].concat();
        let kill_after = Duration::from_millis(rng.random_range(10..200));
        if rng.random_bool(0.2) {
            let mut first = self.archive_command(dir, &flags);
            let mut first = first.stdout(Stdio::null()).stderr(Stdio::null()).spawn()?;
            if timeout(kill_after, first.wait()).await.is_err() {
                first.kill().await?;
                self.history
                    .borrow_mut()
                    .note("Restore killed", dir.display());
            }
        }
        self.read_archive(dir, &flags).await?;
        Ok(Source::Volume(dir.join("data")))
    }

    fn archive_command(&self, dir: &Path, flags: &[&str]) -> Command {
        let mut command = node(dir);
        command.args(flags).args(self.store_flags());
        command.args([
            D::INTERFACE.flag(),
            "--data-dir=data",
            "--termination-log=outcome",
        ]);
        command
    }

    /// Runs a command on the archive. An error starts with its reason, in brackets.
    async fn read_archive(&self, dir: &Path, flags: &[&str]) -> Result<()> {
        run(&mut self.archive_command(dir, flags))
            .await
            .with_context(|| {
                let outcome = fs::read(dir.join("outcome")).unwrap_or_default();
                let outcome: serde_json::Value =
                    serde_json::from_slice(&outcome).unwrap_or_default();
                format!("[{}]", outcome["reason"].as_str().unwrap_or_default())
            })
    }
}

/// What was known when an operation began.
struct Attempt {
    operation: Operation,
    started_ms: u64,
    head: usize,
    archived: Option<Archived>,
    target: usize,
    mark: u64,
    /// The earliest time to which a restore must include the target.
    time_ms: u64,
}

impl Attempt {
    fn new(history: &History, operation: Operation, target: usize) -> Self {
        Self {
            operation,
            started_ms: unix_ms(),
            head: history.head,
            archived: history.archived,
            target,
            mark: history.states[target].mark,
            time_ms: history.states[target].acknowledged_ms + CLOCK_EVERY_MS + 1,
        }
    }

    /// The states that the operation may have produced, now that it has succeeded.
    fn expected(&self, history: &History) -> Expected {
        let meanwhile = history.faults_between(self.started_ms, unix_ms());
        let at_target = history.faults_between(history.states[self.target].sent_ms, self.time_ms);
        let mut expected = Expected::default();
        match self.operation {
            // The loss of the newest objects can leave no trace.
            Operation::RestoreLatest | Operation::Drill
                if !meanwhile.contains(&Fault::LostObject) =>
            {
                expected.from = self.archived.map_or(0, |archived| archived.last);
            }
            Operation::RestoreTime if !at_target.contains(&Fault::WrongClock) => {
                expected.from = self.target;
                expected.sent_by_ms = Some(self.time_ms);
            }
            Operation::RestoreMark => expected.mark = Some(self.mark),
            Operation::Export if !meanwhile.contains(&Fault::Rollback) => expected.from = self.head,
            _ => {}
        }
        expected
    }

    /// The faults that the operation may name, now that it has failed.
    fn faults(&self, history: &History, retention_ms: u64) -> Vec<Fault> {
        let now_ms = unix_ms();
        let mut faults = history.faults_between(self.started_ms, now_ms);
        let is_archived = match self.operation {
            Operation::Export | Operation::Pack | Operation::Flood => {
                // A scheduled pack can run at any time.
                faults.push(Fault::Pack);
                // An export may append to one from before a rollback.
                if self.operation == Operation::Export
                    && history.faults_between(0, now_ms).contains(&Fault::Rollback)
                {
                    faults.push(Fault::Rollback);
                }
                return faults;
            }
            Operation::RestoreLatest | Operation::Drill | Operation::Verify => {
                self.archived.is_some()
            }
            Operation::RestoreTime | Operation::RestoreMark => {
                self.archived.is_some_and(|Archived { first, last }| {
                    // With a wrong clock, the last write does not date the archive's end.
                    let State {
                        sent_ms,
                        acknowledged_ms,
                        ..
                    } = history.states[last];
                    let faults = history.faults_between(sent_ms, acknowledged_ms);
                    first < self.target
                        && (self.operation == Operation::RestoreMark
                            || !faults.contains(&Fault::WrongClock))
                        && sent_ms > self.time_ms + CLOCK_EVERY_MS
                        && history.states[self.target].sent_ms + retention_ms > now_ms
                })
            }
        };
        // The remaining operations read only the archive, so of the current faults only a full disk affects
        // them. Some past faults do too, because they leave traces in the archive.
        faults.retain(|fault| *fault == Fault::FullDisk);
        faults.extend(
            history
                .faults_between(0, now_ms)
                .into_iter()
                .filter(|fault| match fault {
                    Fault::WrongClock => self.operation == Operation::RestoreTime,
                    fault => [Fault::LostObject, Fault::LostKey].contains(fault),
                }),
        );
        if !is_archived {
            faults.push(Fault::NotArchived);
        }
        let may_expire = history.states[0].sent_ms + retention_ms < now_ms;
        if may_expire && now_ms > self.started_ms + DELETION_DELAY_MS {
            faults.push(Fault::Expired);
        }
        faults
    }
}
