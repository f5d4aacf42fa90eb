//! Signals connections to close. They do the closing themselves.

use std::sync::Arc;

use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// The close signals of the current connections. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct CloseSignals {
    current: Arc<Mutex<Generation>>,
}

/// Connections that are closed together.
#[derive(Clone, Debug, Default)]
pub(super) struct Generation {
    /// Graceful close: accept no new requests, finish those in flight, and end streams.
    pub(super) closing: CancellationToken,
    /// Forced close, regardless of requests in flight.
    pub(super) closed: CancellationToken,
    /// The connections that are still open.
    pub(super) connections: TaskTracker,
}

impl CloseSignals {
    /// Whether any client is connected.
    #[must_use]
    pub fn has_connections(&self) -> bool {
        !self.current.lock().connections.is_empty()
    }

    /// The generation that a new connection joins.
    pub(super) fn current(&self) -> Generation {
        self.current.lock().clone()
    }

    /// Starts a new generation and returns the previous one, for the caller to close.
    pub(super) fn next(&self) -> Generation {
        std::mem::take(&mut *self.current.lock())
    }
}
