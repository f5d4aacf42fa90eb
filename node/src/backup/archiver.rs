//! The `archive` command: a subscriber of the feed that uploads what it receives. Its tasks share one
//! [`Progress`]: [`log`] archives entries, [`base`] takes base backups, [`upkeep`] lists the archive and
//! deletes from it, and [`record`] describes the archive. Each retries forever, and reports why it
//! fails (B2). [`rivals`] watches for another writer, and [`neighbors`] reads the other archives.
//!
//! It subscribes as the site `archiver.backup`. That certificate comes from the feed CA, and the
//! one of its control port is valid only for a server, so neither opens another port of a node.

mod base;
mod control;
mod failure_log;
mod log;
mod neighbors;
mod options;
mod record;
mod rivals;
mod source;
mod upkeep;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use standby_archive::retention::Now;
use standby_archive::{
    Archive, Cursor, Error, LogId, Progress, Range, Result, RunId, Stamp, SteadyClock,
};
use standby_control::archive::ARCHIVE_CONFLICT;
use standby_core::feed::Source;
use standby_core::{Backoff, Epoch};
use tokio::sync::{Notify, watch};
use tokio_util::sync::CancellationToken;

use self::failure_log::{FailureLog, Line};
pub use self::options::Options;
use super::{process_error, start_logging, termination};
use crate::config::InterfaceName;
use crate::limits::{ARCHIVE_FLUSH_AT_EXIT_MS, ARCHIVE_THREADS_MAX};
use crate::replication::{Clock, unix_ms};

/// The name in logs and in the nodes' reports.
const NAME: &str = "archiver";

/// One of the archiver's tasks.
#[derive(Clone, Copy, Debug)]
enum Task {
    Upkeep,
    Log,
    Base,
    Record,
}

/// What the tasks share.
#[derive(Default)]
struct State {
    progress: Progress,
    /// `None` until the store's configuration is valid.
    archive: Option<Archive>,
    /// The nodes to subscribe to, most preferred first.
    sources: Vec<Source>,
    /// The operator has named the sources, even if there are none.
    is_configured: bool,
    /// A base backup must be no older than this.
    base_after_ms: u64,
    /// The latest failure of each [`Task`] that is failing.
    failures: [Option<Error>; 4],
    /// What was logged of each.
    failure_logs: [FailureLog; 4],
    /// The node whose log is being archived.
    source: Option<String>,
    lag_bytes: u64,
    /// The client protocol, once a source has confirmed it.
    interface: Option<InterfaceName>,
    /// The last stamp that was read from the archive, so that redialing reads no object.
    stamp: Option<(Cursor, Stamp)>,
    /// A base backup is newer than the last tip.
    is_tip_due: bool,
    /// Whether the source that was compared last has the archive's log.
    is_own: Option<bool>,
    /// The archive's record may not have the cluster's origin yet.
    is_origin_due: bool,
    /// The record of this process's start, once it is stored.
    opened: Option<RunId>,
    /// The last entry that was received, and a time at which no later one was committed.
    received: Option<(Cursor, u64)>,
    /// The newest log objects that are known to hold this cluster's entries.
    vetted: BTreeSet<(Epoch, LogId)>,
    /// The other archives at the URL that this cluster does not supersede.
    unrelated: Vec<String>,
    /// The archives at the URL that it does descend from, newest first.
    predecessors: Vec<(String, Vec<Range>)>,
}

/// The process's [`SteadyClock`].
#[derive(Clone)]
struct WallClock {
    monotonic: Clock,
    steady: Arc<Mutex<SteadyClock>>,
}

impl WallClock {
    fn now(&self) -> Now {
        let mut steady = self.steady.lock();
        Now {
            unix_ms: steady.read(self.monotonic.now().as_millis(), unix_ms()),
            steady_ms: steady.steady_ms(),
        }
    }
}

struct Archiver {
    options: Options,
    /// A random ID for this run of the process.
    run: String,
    state: watch::Sender<State>,
    clock: WallClock,
    /// Asks for a listing now, such as when older base backups may have expired.
    list_now: Notify,
    shutdown: CancellationToken,
}

pub(crate) fn run(options: Options) -> Result<String> {
    start_logging(&options.logging, options.cluster_id.as_deref(), NAME)?;
    options.check()?;
    let runtime = tokio::runtime::Builder::new_current_thread()
        .max_blocking_threads(ARCHIVE_THREADS_MAX)
        .enable_all()
        .build()
        .map_err(|error| process_error(&error))?;
    let archiver = Arc::new(Archiver {
        run: uuid::Uuid::new_v4().simple().to_string(),
        state: watch::Sender::new(State {
            sources: options.sources(),
            is_origin_due: options.origin.is_some(),
            ..State::default()
        }),
        options,
        clock: WallClock {
            monotonic: Clock::start(),
            steady: Arc::default(),
        },
        list_now: Notify::new(),
        shutdown: CancellationToken::new(),
    });
    let result = runtime.block_on(archiver.serve());
    runtime.shutdown_background();
    result.map(|()| "the archiver stopped".to_owned())
}

impl Archiver {
    async fn serve(self: Arc<Self>) -> Result<()> {
        let terminated = termination()?;
        self.open_control_port()?;
        let interval_ms = self.options.interval;
        tracing::info!(
            url = self.options.store.url,
            interval_ms,
            run = self.run,
            "archiver started"
        );
        let stopped = async {
            terminated.await;
            self.shutdown.cancel();
            tokio::time::sleep(Duration::from_millis(ARCHIVE_FLUSH_AT_EXIT_MS)).await;
        };
        // Only the log's task ends by itself, once it has uploaded what it has received.
        let archived = async {
            self.archive_log().await;
            self.close().await;
        };
        tokio::select! {
            () = stopped => {}
            () = archived => {}
            never = self.take_bases() => match never {},
            never = self.keep_up() => match never {},
            never = self.keep_records() => match never {},
            never = Box::pin(self.watch_rivals()) => match never {},
            never = Box::pin(self.watch_neighbors()) => match never {},
        }
        Ok(())
    }

    fn open_control_port(self: &Arc<Self>) -> Result<()> {
        let Some(address) = self.options.control_address() else {
            return Ok(());
        };
        let tls_dir = self.options.tls_dir.as_deref();
        let shutdown = self.shutdown.clone();
        let started = crate::control::start(Arc::clone(self), address, tls_dir, shutdown);
        started.map(drop).map_err(Error::configuration)
    }

    fn update<T>(&self, change: impl FnOnce(&mut State) -> T) -> T {
        let mut result = None;
        self.state.send_modify(|state| result = Some(change(state)));
        result.expect("the change has run")
    }

    /// Waits until `pick` finds something in the state. Cancel-safe.
    async fn wait_for<T>(&self, pick: impl Fn(&State) -> Option<T>) -> T {
        let mut changes = self.state.subscribe();
        loop {
            if let Some(found) = pick(&changes.borrow_and_update()) {
                return found;
            }
            // The sender lives as long as `self`.
            let _ = changes.changed().await;
        }
    }

    /// Records whether a task is failing, and logs each change of its reason.
    fn set_failure(&self, task: Task, failure: Option<Error>) {
        let reason = failure.as_ref().map(|error| error.reason);
        let line = self.update(|state| {
            state.failures[task as usize].clone_from(&failure);
            state.failure_logs[task as usize].record(reason, Instant::now())
        });
        let error = failure.map(tracing::field::display);
        match line {
            None => {}
            Some(Line::Waiting) => tracing::info!(?task, reason, error, "waiting for a source"),
            Some(Line::Failing) => tracing::error!(?task, reason, error, "archiving fails"),
            Some(Line::Working) => tracing::info!(?task, "archiving works again"),
        }
    }

    /// Waits before the next attempt, unless the operator names other sources.
    async fn pause(&self, backoff: &mut Backoff) {
        let sources = self.state.borrow().sources.clone();
        let changed = self.wait_for(|state| (state.sources != sources).then_some(()));
        let delay = Duration::from_micros(backoff.next_delay().0);
        // Either outcome ends the pause.
        let _ = tokio::time::timeout(delay, changed).await;
    }
}

impl State {
    /// Whether another cluster has written the archive, so that this one must leave it as it is (B3).
    fn has_conflict(&self) -> bool {
        let mut failures = self.failures.iter().flatten();
        self.progress.fork().is_some() || failures.any(|error| error.reason == ARCHIVE_CONFLICT)
    }

    /// The source to try after `failures` failed attempts.
    fn source_after(&self, failures: u32) -> Option<Source> {
        let at = (failures as usize).checked_rem(self.sources.len())?;
        self.sources.get(at).cloned()
    }
}
