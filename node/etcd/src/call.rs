//! One client call's use of the node's memory, from its first read until its response is written.
//!
//! A service reads through [`Call::read`], which reserves memory and queues large reads. [`Outbound`]
//! then gives the response to the connection in frames, at most two at a time, and keeps the rest
//! where the budget can evict it. If the evicted part has a [`Reload`], as a listing's window and a
//! watch's events do, it is read again when its client continues. Otherwise its connection is closed.

mod connection;
mod inbound;
mod outbound;
mod pieces;
mod reading;
mod sending;

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;
use standby_interface::budget::{Client, Registration, Reservation};

use crate::memory::{Counted, Memory};
use crate::trace::Trace;

use connection::OpenCall;
pub(crate) use connection::{CallKind, Connection};
pub(crate) use inbound::{Throttled, read_ahead};
pub(crate) use outbound::Outbound;
pub use pieces::Pieces;
pub(crate) use reading::Effort;
use sending::Sending;

/// Builds a part of a response again, byte for byte.
#[derive(Clone)]
pub(crate) struct Reload {
    /// The memory that this takes.
    pub bytes: u64,
    /// Returns `None` if the data was compacted. It blocks.
    pub read: Arc<dyn Fn() -> Option<Pieces> + Send + Sync>,
}

/// A call in progress. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Call(Arc<Shared>);

struct Shared {
    connection: Arc<Connection>,
    /// Whether the service's messages reach the client unchanged.
    is_direct: AtomicBool,
    sending: Mutex<Sending>,
    release_backlog: OnceLock<Box<dyn Fn() + Send + Sync>>,
    registration: OnceLock<Registration>,
    trace: Option<Trace>,
    open: OpenCall,
}

impl Call {
    /// Starts a call, whose body the client receives through an [`Outbound`].
    pub(crate) fn new(connection: &Arc<Connection>, kind: CallKind) -> Self {
        Self(Arc::new(Shared {
            connection: Arc::clone(connection),
            is_direct: AtomicBool::new(true),
            sending: Mutex::default(),
            release_backlog: OnceLock::new(),
            registration: OnceLock::new(),
            trace: connection.source.get().cloned().map(Trace::new),
            open: connection.count_call(kind),
        }))
    }

    /// The call of a request with `extensions`. A request that the node makes itself gets a new one.
    pub(crate) fn of(extensions: &http::Extensions, memory: &Memory) -> Self {
        extensions.get::<Self>().cloned().unwrap_or_else(|| {
            let call = Self::new(&Connection::new(memory), CallKind::Other);
            call.set_converted();
            call
        })
    }

    /// Whether it came from a client's connection, and not from the node itself.
    pub(crate) fn is_from_client(&self) -> bool {
        self.0.connection.source.get().is_some()
    }

    /// Counts a refusal if the node has too many calls for this one.
    pub(crate) fn refusal(&self) -> Option<Counted> {
        self.0.connection.refusal(&self.0.open)
    }

    /// Notes that the service's messages are converted, as to JSON, before the client gets them.
    pub(crate) fn set_converted(&self) {
        self.0.is_direct.store(false, Ordering::Relaxed);
    }

    /// Whether a service may pass its gRPC messages to [`Call::send`].
    pub(crate) fn is_direct(&self) -> bool {
        self.0.is_direct.load(Ordering::Relaxed)
    }

    /// The connection's share of the turns.
    pub(crate) fn client(&self) -> &Client {
        &self.0.connection.client
    }

    pub(crate) fn trace(&self) -> Option<&Trace> {
        self.0.trace.as_ref()
    }

    /// The trace of the request with `extensions`. The node's own requests have none.
    pub(crate) fn trace_of(extensions: &http::Extensions) -> Option<&Trace> {
        extensions.get::<Self>()?.trace()
    }

    fn memory(&self) -> &Memory {
        &self.0.connection.memory
    }

    /// Sends `bytes` unchanged after what the body has yielded. They keep the memory of the last
    /// [`Call::read`], if any. The caller must return from the body's poll before it sends more.
    pub(crate) fn send(&self, bytes: Pieces, reload: Option<Reload>) {
        self.0.sending.lock().enqueue(bytes, reload);
        self.register();
    }

    /// Like [`Call::send`], for bytes that were built in `memory`.
    pub(crate) fn send_reserved(&self, bytes: Pieces, memory: Reservation, reload: Reload) {
        let mut sending = self.0.sending.lock();
        sending.prepare(None, Some(memory));
        sending.enqueue(bytes, Some(reload));
        drop(sending);
        self.register();
    }

    /// Has `release` called when the client is behind and memory is needed.
    pub(crate) fn release_backlog_with(&self, release: impl Fn() + Send + Sync + 'static) {
        self.0.release_backlog.get_or_init(|| Box::new(release));
        self.register();
    }

    fn register(&self) {
        let register = || {
            self.client()
                .budget()
                .register(Arc::<Shared>::downgrade(&self.0))
        };
        self.0.registration.get_or_init(register);
    }
}
