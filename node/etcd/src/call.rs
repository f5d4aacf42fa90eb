//! Accounts for the memory of one client call, from its first read until its response is written.
//!
//! All responses share one [budget](standby_interface::budget). A response passes three stages:
//!
//! - A service builds it through [`Call::read`], which reserves its memory. A large read first
//!   waits for a *turn*, which is one of the few permits to do such work.
//! - The call holds the encoded response, and [`Outbound`] hands it to the connection in frames, at
//!   most two at a time.
//! - The connection writes the frames as fast as the client reads them.
//!
//! If the client is slow and other reads need memory, the budget evicts the part that the call
//! still holds. A message with a [`Reload`], such as a listing's window or a watch's events, is
//! built again when the client continues. Evicting any other message closes the connection.

mod connection;
mod frames;
mod holding;
mod inbound;
mod message;
mod outbound;
mod pieces;
mod reading;
mod sending;
mod throttle;

use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{Arc, OnceLock};

use parking_lot::{Mutex, MutexGuard};
use standby_interface::Limit;
use standby_interface::budget::{Client, Registration, Reservation};

use crate::memory::{Account, Charge, Memory};
use crate::trace::Trace;

use connection::OpenCall;
pub(crate) use connection::{CallKind, Connection};
pub(crate) use frames::Frames;
pub(crate) use inbound::read_ahead;
pub(crate) use outbound::Outbound;
pub use pieces::Pieces;
pub(crate) use reading::{Effort, Reserved};
use sending::Sending;
pub(crate) use throttle::Throttled;

/// The means to build an evicted message again, byte for byte.
#[derive(Clone)]
pub(crate) struct Reload {
    /// The memory that `read` needs.
    pub bytes: u64,
    /// Builds the message, or returns `None` if its data was compacted. It blocks the thread.
    pub read: Arc<dyn Fn() -> Option<Pieces> + Send + Sync>,
}

/// A call in progress. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Call {
    shared: Arc<Shared>,
}

struct Shared {
    connection: Arc<Connection>,
    /// Whether the service's messages reach the client unchanged.
    is_direct: AtomicBool,
    /// Covers the request once it has arrived.
    request: Mutex<Option<Charge>>,
    sending: Mutex<Sending>,
    /// Drops a watch stream's queued events. Other calls have no backlog.
    release_backlog: OnceLock<Box<dyn Fn() + Send + Sync>>,
    /// Set once the call holds memory that the budget can evict.
    registration: OnceLock<Registration>,
    trace: Option<Trace>,
    /// The number of turns that it has asked for.
    turns: AtomicU32,
    open: OpenCall,
}

impl Call {
    /// Starts a call, whose body the client receives through an [`Outbound`].
    pub(crate) fn new(connection: &Arc<Connection>, kind: CallKind) -> Self {
        let shared = Arc::new(Shared {
            connection: Arc::clone(connection),
            is_direct: AtomicBool::new(true),
            request: Mutex::default(),
            sending: Mutex::default(),
            release_backlog: OnceLock::new(),
            registration: OnceLock::new(),
            trace: connection.source.get().cloned().map(Trace::new),
            turns: AtomicU32::new(0),
            open: connection.count_call(kind),
        });
        Self { shared }
    }

    /// Returns the call of the request with `extensions`. A request that the node makes itself has
    /// none, and gets a new one.
    pub(crate) fn of(extensions: &http::Extensions, memory: &Memory) -> Self {
        extensions.get::<Self>().cloned().unwrap_or_else(|| {
            let call = Self::new(&Arc::new(Connection::internal(memory)), CallKind::Passing);
            call.set_converted();
            call
        })
    }

    /// Whether the call came from a client's connection, and not from the node itself.
    pub(crate) fn is_from_client(&self) -> bool {
        self.shared.connection.source.get().is_some()
    }

    /// Returns whether the node has the memory for this call. If not, the caller must refuse it.
    pub(crate) fn admit(&self) -> bool {
        self.shared.connection.admit(&self.shared.open)
    }

    pub(crate) fn connection(&self) -> &Connection {
        &self.shared.connection
    }

    pub(crate) fn account(&self) -> &Arc<Account> {
        &self.shared.connection.account
    }

    /// The account that pays for the request with `extensions`.
    pub(crate) fn account_of<'a>(
        extensions: &'a http::Extensions,
        memory: &'a Memory,
    ) -> &'a Arc<Account> {
        extensions
            .get()
            .map_or_else(|| memory.own_account(), Self::account)
    }

    /// Resolves when the connection ends its watch and keep-alive streams.
    pub(crate) fn streams_closing(&self) -> impl Future<Output = ()> + use<> {
        let closing = self.shared.connection.streams_closing.clone();
        closing.cancelled_owned()
    }

    /// Notes that the service's messages are converted, as to JSON, before the client gets them.
    pub(crate) fn set_converted(&self) {
        self.shared.is_direct.store(false, Ordering::Relaxed);
    }

    /// Whether a service may pass its gRPC messages to [`Call::send`].
    pub(crate) fn is_direct(&self) -> bool {
        self.shared.is_direct.load(Ordering::Relaxed)
    }

    /// The connection's place in the queue for turns.
    pub(crate) fn client(&self) -> &Client {
        &self.shared.connection.client
    }

    pub(crate) fn trace(&self) -> Option<&Trace> {
        self.shared.trace.as_ref()
    }

    /// The trace of the request with `extensions`. The node's own requests have none.
    pub(crate) fn trace_of(extensions: &http::Extensions) -> Option<&Trace> {
        extensions.get::<Self>()?.trace()
    }

    fn memory(&self) -> &Memory {
        &self.shared.connection.memory
    }

    fn sending(&self) -> MutexGuard<'_, Sending> {
        self.shared.sending.lock()
    }

    /// Closes the connection at once, with all its calls.
    fn close_connection(&self) {
        _ = self.account().abort.set(Limit::SlowClient);
    }

    /// Queues `bytes`, which the client receives unchanged after what the body has yielded so far.
    /// They take over the memory of [`Call::hold_for_next_message`], if any.
    ///
    /// Only one message can be queued, so the body must return from its poll before the next call.
    pub(crate) fn send(&self, bytes: Pieces, reload: Option<Reload>) {
        self.sending().enqueue(bytes, reload);
        self.register();
    }

    /// Holds `memory` until the next message takes it over. Nothing can evict it meanwhile, so the
    /// caller must pass on that message without waiting.
    pub(crate) fn hold_for_next_message(&self, memory: Reservation) {
        self.sending().prepare(memory);
    }

    /// Sets the function that drops the call's backlog when its client is behind and memory is
    /// needed.
    pub(crate) fn release_backlog_with(&self, release: impl Fn() + Send + Sync + 'static) {
        self.shared
            .release_backlog
            .get_or_init(|| Box::new(release));
        self.register();
    }

    /// Makes the call subject to eviction, unless it already is.
    fn register(&self) {
        self.shared.registration.get_or_init(|| {
            let holder = Arc::<Shared>::downgrade(&self.shared);
            self.client().budget().register(holder)
        });
    }
}
