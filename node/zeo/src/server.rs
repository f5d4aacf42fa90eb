//! The server: follows the node's role, and serves the connections that it is handed.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::Duration;

use jiff::Timestamp;
use parking_lot::Mutex;
use prometheus::Registry;
use standby_diagnosis::top::Top;
use standby_interface::{OrderedReplication, ReplicationError, Role, RoleInfo, Slot, ZeoStatus};
use standby_zeo_store::Reader;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::{Semaphore, watch};
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use crate::clock::{Reading, time_ahead};
use crate::event_log::{EventLog, Severity};
use crate::gauges::register_gauges;
use crate::invalidations::Invalidations;
use crate::limits::{
    BLOCKED_POLL, CLOCK_POLL, CONNECTIONS_MAX, QUIESCE_TIMEOUT, SCANS_MAX, TERM_RETRY, TERM_WAIT,
    UNCONFIRMED_BLOCKED, UNCONFIRMED_PRIMARY,
};
use crate::metrics::Metrics;
use crate::options::ServerOptions;
use crate::pools::Pools;
use crate::shared::Shared;
use crate::shares::ZeoShares;
use crate::space::Space;
use crate::term::Term;
use crate::{connection, pack};

/// The port on which a connection arrived.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    /// Served by the primary only, for the length of a term. Reads are linearizable.
    ReadWrite,
    /// Served by every node, whatever its role. Reads may lag behind the primary.
    ReadOnly,
}

/// What a [`Server`] is built from.
pub struct ServerParts {
    /// The flags.
    pub options: ServerOptions,
    /// Reads the object store.
    pub reader: Reader,
    /// The object store's observer.
    pub invalidations: Arc<Invalidations>,
    /// The replicated log.
    pub replication: Arc<dyn OrderedReplication<()>>,
    /// The store's directory.
    pub state_dir: PathBuf,
    /// The store's blob directory, in which clients with a shared directory leave their uploads.
    pub blob_dir: PathBuf,
    /// The division of the process's memory.
    pub shares: ZeoShares,
    /// The registry for the server's metrics.
    pub registry: Registry,
}

/// Why a server cannot start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The log file cannot be opened.
    #[error("cannot open --zeo-log-file {}: {source}", path.display())]
    LogFile {
        /// The file.
        path: PathBuf,
        /// The cause.
        source: io::Error,
    },
    /// The registry already has the server's metrics.
    #[error("cannot register the ZEO metrics: {0}")]
    Metrics(#[from] prometheus::Error),
}

/// A ZEO server. Cheap to clone.
#[derive(Clone)]
pub struct Server {
    shared: Arc<Shared>,
}

impl Server {
    /// Creates a server. Read-write connections are served only while [`Server::run`] runs.
    pub fn new(parts: ServerParts) -> Result<Self, StartError> {
        let log_file = parts.options.log_file.as_deref();
        let log = EventLog::open(log_file).map_err(|source| StartError::LogFile {
            path: log_file.map_or_default(PathBuf::from),
            source,
        })?;
        let schedule = pack::Schedule::new(parts.options.pack_schedule.clone(), Reading::now());
        let shared = Arc::new(Shared {
            options: parts.options,
            reader: parts.reader,
            invalidations: parts.invalidations,
            replication: parts.replication,
            state_dir: parts.state_dir,
            blob_dir: parts.blob_dir,
            memory: Arc::new(Pools::new(parts.shares)),
            scans: Arc::new(Semaphore::new(SCANS_MAX)),
            metrics: Metrics::register(&parts.registry)?,
            log,
            top: Top::default(),
            term: watch::Sender::new(None),
            packing: Arc::new(Semaphore::new(1)),
            schedule: Mutex::new(schedule),
            pack_failure: Mutex::default(),
            connection_slots: Arc::new(Semaphore::new(CONNECTIONS_MAX)),
            stopped: CancellationToken::new(),
            started: Timestamp::now(),
            client_ids: AtomicU64::new(0),
        });
        register_gauges(&parts.registry, &shared)?;
        shared.memory.replies.register_metrics(&parts.registry)?;
        Ok(Self { shared })
    }

    /// Runs terms and scheduled packs until `shutdown`, and then closes all connections.
    pub async fn run(&self, shutdown: CancellationToken) {
        tokio::select! {
            () = shutdown.cancelled() => {}
            () = self.run_terms() => shutdown.cancelled().await,
            () = pack::run_schedule(&self.shared) => {}
        }
        self.shared.stopped.cancel();
        self.end_term();
    }

    /// Reopens `--zeo-log-file` after a rotation.
    pub(crate) fn reopen_log(&self) {
        let Some(path) = &self.shared.options.log_file else {
            tracing::info!("ignoring SIGUSR2, because there is no --zeo-log-file to reopen");
            return;
        };
        let log = &self.shared.log;
        match log.reopen(path) {
            Ok(()) => log.write(Severity::Info, "SIGUSR2", "Log files reopened successfully"),
            Err(error) => {
                let message = format!("cannot reopen --zeo-log-file {}: {error}", path.display());
                log.write(Severity::Warning, "SIGUSR2", message);
            }
        }
    }

    /// What the node reports to the operator.
    pub fn status(&self) -> ZeoStatus {
        ZeoStatus {
            importing: self.shared.is_importing(),
            pack_failure: self.shared.pack_failure.lock().clone(),
            tid_ahead_seconds: time_ahead(self.shared.reader.last_tid()).as_secs(),
        }
    }

    /// Keeps publishing the status, and warns of transaction IDs in the future. Never returns.
    pub(crate) async fn publish_status(&self, publish: impl Fn(ZeoStatus)) {
        let mut was_ahead = false;
        loop {
            let status = self.status();
            let seconds = status.tid_ahead_seconds;
            if seconds > 0 && !was_ahead {
                tracing::warn!(seconds, last_transaction = %self.shared.reader.last_tid(),
                    "the last transaction ID is in the future, so a clock is or was wrong; until \
                     that time, new transactions get wrong times and scheduled packs keep them");
            }
            was_ahead = seconds > 0;
            publish(status);
            sleep(CLOCK_POLL).await;
        }
    }

    /// Serves one client until it disconnects. `peer` names it in the log. It can be evicted from its
    /// `slot` until it has answered the greeting. `in_transaction` is set while it has an open
    /// transaction.
    pub async fn serve_connection(
        &self,
        stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
        access: Access,
        peer: String,
        slot: &Slot,
        in_transaction: Arc<AtomicBool>,
    ) {
        let shared = &self.shared;
        let term = match access {
            Access::ReadOnly => None,
            Access::ReadWrite => {
                let eviction = slot.eviction();
                let awaited = eviction.run_until_cancelled(self.await_term()).await;
                let Some(term) = awaited.flatten() else {
                    return;
                };
                Some(term)
            }
        };
        Box::pin(connection::serve(
            Arc::clone(shared),
            term,
            Box::new(stream),
            peer,
            slot,
            in_transaction,
        ))
        .await;
    }

    /// Prepares a step-down: stops granting the commit lock, lets its holder finish, and waits until
    /// every queued commit is answered.
    pub async fn quiesce(&self) {
        if let Some(term) = self.shared.current_term() {
            term.quiesce().await;
        }
    }

    async fn await_term(&self) -> Option<Arc<Term>> {
        let mut term = self.shared.term.subscribe();
        let begun = timeout(TERM_WAIT, term.wait_for(Option::is_some));
        let begun = self.shared.stopped.run_until_cancelled(begun).await?;
        begun.ok()?.ok()?.clone()
    }

    /// Runs a term whenever this node is the primary. Returns when replication has stopped.
    async fn run_terms(&self) {
        let mut role = self.shared.replication.role();
        while role
            .wait_for(|info| info.role == Role::Primary)
            .await
            .is_ok()
        {
            if let Err(error) = self.run_term(&mut role).await {
                tracing::debug!(%error, "cannot begin a term");
            }
            self.end_term();
            sleep(TERM_RETRY).await;
        }
    }

    async fn run_term(&self, role: &mut watch::Receiver<RoleInfo>) -> Result<(), ReplicationError> {
        let shared = &self.shared;
        let writer = shared.replication.writer()?;
        let space = Space::new(&shared.state_dir, &shared.blob_dir);
        let timeout = shared.options.transaction_timeout;
        let term = Term::begin(writer, &shared.reader, timeout, space).await?;
        let term = Arc::new(term);
        shared.term.send_replace(Some(Arc::clone(&term)));
        tracing::info!(last_transaction = %shared.reader.last_tid(), "serving read-write clients");
        let abandoned_step_down = async {
            term.quiescing.cancelled().await;
            sleep(QUIESCE_TIMEOUT).await;
        };
        let why = tokio::select! {
            () = term.writer.closed() => "this node can no longer write to the log",
            () = unconfirmed(role, UNCONFIRMED_PRIMARY) => "this node cannot confirm that it is the primary",
            () = self.blocked_and_unconfirmed() => "this node has lost its standby and the operator",
            () = abandoned_step_down => "a step-down did not complete",
            () = term.enforce_deadlines() => "the lock's timer stopped",
        };
        tracing::info!(why, "closing read-write connections");
        Ok(())
    }

    /// An operator on this side of a partition confirms the role until it resigns. Clients have
    /// waited long enough by then.
    async fn blocked_and_unconfirmed(&self) {
        let replication = &self.shared.replication;
        loop {
            sleep(BLOCKED_POLL).await;
            let overdue = async {
                sleep(UNCONFIRMED_PRIMARY).await;
                unconfirmed(&mut replication.role(), UNCONFIRMED_BLOCKED).await;
            };
            tokio::select! {
                _ = replication.read_barrier() => {}
                () = overdue => return,
            }
        }
    }

    fn end_term(&self) {
        if let Some(term) = self.shared.term.send_replace(None) {
            term.ended.cancel();
        }
    }
}

/// Resolves once the primary has been unable to serve for `limit`. It may have been replaced
/// without knowing.
async fn unconfirmed(role: &mut watch::Receiver<RoleInfo>, limit: Duration) {
    while role.wait_for(|info| !info.primary_alive).await.is_ok() {
        let confirmed = role.wait_for(|info| info.primary_alive);
        if timeout(limit, confirmed).await.is_err() {
            return;
        }
    }
}
