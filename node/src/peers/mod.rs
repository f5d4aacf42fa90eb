//! Connections between nodes: length-prefixed messages over mutual TLS, with backpressure in both
//! directions.
//!
//! A follower dials the primary ([`dialer`]), which accepts it ([`listener`]); both sides then run
//! the same [`connection`]. A node whose primary is unreachable asks the others for a later view
//! ([`views`]), and one whose link to the primary loses packets tests its other links
//! ([`loss_probe`]). Every node tests its links with full-sized packets ([`mtu_probe`]). [`network`]
//! abstracts the sockets.

pub mod connection;
pub mod dialer;
pub mod listener;
pub mod loss_probe;
pub mod mtu_probe;
pub mod network;
pub mod views;
pub mod wire;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use standby_core::replica::{Input, SessionId};
use standby_core::{Epoch, Index, Position};
use standby_store::log::LogError;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::mpsc::UnboundedSender;
use tokio_rustls::client::TlsStream;
use tokio_util::either::Either;

use self::connection::{CloseReason, SHUTTING_DOWN};
use crate::limits::{APPEND_BYTES, HANDSHAKE_MS};
use crate::replication::{ApplyJob, Command, Shared, Tail, TailFrames};
use crate::tls::{Tls, TlsError};

/// The node state that peer connections use.
pub struct PeerContext<O> {
    /// The driver's inbox.
    pub driver: UnboundedSender<Command>,
    /// The apply thread's queue, for incoming snapshots.
    pub apply_jobs: UnboundedSender<ApplyJob<O>>,
    /// The log's tail, for outgoing streams.
    pub tail: Arc<Tail>,
    /// State shared between threads.
    pub shared: Arc<Shared>,
    /// The certificates; `None` if peers use plaintext on loopback.
    pub tls: Option<Tls>,
    /// The last session ID assigned.
    pub sessions: AtomicU64,
}

impl<O> PeerContext<O> {
    fn next_session(&self) -> SessionId {
        SessionId(self.sessions.fetch_add(1, Ordering::Relaxed) + 1)
    }

    fn send(&self, command: Command) -> Result<(), CloseReason> {
        self.driver.send(command).map_err(|_| SHUTTING_DOWN.into())
    }

    /// Starts TLS on a connection to the node `name`, unless peers use plaintext.
    async fn secure<S: AsyncRead + AsyncWrite + Unpin>(
        &self,
        stream: S,
        name: &str,
    ) -> Result<Either<S, Box<TlsStream<S>>>, TlsError> {
        let Some(tls) = &self.tls else {
            return Ok(Either::Left(stream));
        };
        let limit = Duration::from_millis(HANDSHAKE_MS);
        let stream = tls.connect(stream, name, limit).await?;
        Ok(Either::Right(Box::new(stream)))
    }

    /// Reads a batch of entries for another node, as [`Tail::frames`] does.
    ///
    /// An unreadable entry that the state has applied counts as released, so the other node gets a
    /// snapshot when it reconnects. The files stay as they are, for the scrub to report.
    pub(crate) async fn frames(
        &self,
        after: Position,
        epoch: Epoch,
        through: Index,
    ) -> Result<Option<TailFrames>, LogError> {
        let error = match self.tail.frames(after, epoch, through, APPEND_BYTES).await {
            Err(error) if error.is_fatal() => error,
            read => return read,
        };
        let shared = &self.shared;
        let requested = after.index.next();
        let unreadable = match error {
            LogError::Corrupt { index, .. } => index,
            _ => requested,
        };
        shared.rebuildable.set_from_log(false);
        shared.scrub.read_failed.store(true, Ordering::Relaxed);
        // No snapshot has the entry yet. The apply thread will read it too, and exits if it cannot.
        if unreadable > shared.applied().min(shared.commit()) {
            return Err(error);
        }
        let error = format!("{:#}", anyhow::Error::new(error));
        tracing::error!(
            error,
            "cannot read the log for another node; it gets a snapshot"
        );
        // The driver stops only when the process exits.
        let _ = self.send(Command::Input(Input::Released(unreadable)));
        let first = unreadable.next();
        Err(LogError::Released { requested, first })
    }
}

#[cfg(test)]
pub(crate) mod testing {
    use super::*;
    use standby_store::log::{Log, LogOptions};
    use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};

    /// A context without a node behind it, and the receiver of its driver commands.
    pub fn context() -> (PeerContext<()>, UnboundedReceiver<Command>) {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let options = LogOptions {
            segment_bytes: 64 << 10,
            ..LogOptions::default()
        };
        let (_writer, reader, _) = Log::open(dir.path(), options).expect("open a new log");
        let (driver, inbox) = unbounded_channel();
        let (apply_jobs, _) = unbounded_channel();
        let context = PeerContext {
            driver,
            apply_jobs,
            tail: Arc::new(Tail::new(reader, None)),
            shared: Arc::new(Shared::new(Index(0))),
            tls: None,
            sessions: AtomicU64::new(0),
        };
        (context, inbox)
    }
}
