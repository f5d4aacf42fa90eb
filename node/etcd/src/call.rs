//! One client call's use of the node's memory, from its first read until its response is written.
//!
//! A service reads through [`Call::read`], which reserves memory and queues large reads. [`Outbound`]
//! then gives the response to the connection in frames, at most two at a time, and keeps the rest
//! where the budget can evict it. A response that is evicted is read again from the store when its
//! client continues. If it has no [`Reload`], its connection is closed instead.

mod inbound;
mod outbound;
mod pieces;
mod sending;

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::Mutex;
use standby_diagnosis::top::Source;
use standby_interface::budget::{Client, Registration, Reservation, Turn};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use crate::blocking::run_blocking;
use crate::error::EtcdError;
use crate::limits::{
    CALLS_PER_CONNECTION_MIN, INLINE_READ_BYTES, INLINE_READ_KEYS, SLOTS_PER_CONNECTION_MIN,
    TURN_WAIT_MS,
};
use crate::memory::{Allowance, Counted, Memory};
use crate::trace::Trace;

pub(crate) use inbound::{Throttled, read_ahead};
pub(crate) use outbound::Outbound;
pub use pieces::Pieces;
use sending::Sending;

/// What the calls of one connection share.
#[derive(Debug)]
pub(crate) struct Connection {
    memory: Memory,
    client: Client,
    calls: AtomicUsize,
    peak_calls: AtomicUsize,
    /// Each read that waits for a turn holds a clone.
    waiting: Arc<()>,
    /// The HTTP/2 library never frees its tables of calls, and queues refusals without a bound.
    slots: Mutex<Counted>,
    /// Canceled to close the connection at once.
    aborted: CancellationToken,
    /// Unset for the node's own calls.
    pub(crate) source: OnceLock<Arc<Source>>,
    _counted: Counted,
}

impl Connection {
    pub(crate) fn new(memory: &Memory) -> Arc<Self> {
        Arc::new(Self {
            memory: memory.clone(),
            client: memory.budget().client(),
            calls: AtomicUsize::new(0),
            peak_calls: AtomicUsize::new(0),
            waiting: Arc::default(),
            slots: Mutex::new(memory.count_slots()),
            aborted: CancellationToken::new(),
            source: OnceLock::new(),
            _counted: memory.count_connection(),
        })
    }

    /// Resolves when a response was given up, and the connection must close.
    pub(crate) async fn aborted(&self) {
        self.aborted.cancelled().await;
    }

    /// Whether it must read nothing for now. One that has had only a few calls at once never waits.
    fn must_yield(&self) -> bool {
        let peak_calls = self.peak_calls.load(Ordering::Relaxed) as u64;
        self.memory.has_too_many_refusals() && !(1..=SLOTS_PER_CONNECTION_MIN).contains(&peak_calls)
    }

    /// Closes the connection if it has too many.
    fn add_slot(&self) {
        if !self.memory.add_slot(&mut self.slots.lock()) {
            drop(self.memory.count_refusal());
            self.aborted.cancel();
        }
    }

    /// Starts a call, whose body the client receives through an [`Outbound`].
    pub(crate) fn call(self: &Arc<Self>) -> Call {
        let calls = self.calls.fetch_add(1, Ordering::Relaxed) + 1;
        if self.peak_calls.fetch_max(calls, Ordering::Relaxed) < calls {
            self.add_slot();
        }
        Call(Arc::new(Shared {
            connection: Arc::clone(self),
            is_direct: AtomicBool::new(true),
            sending: Mutex::default(),
            release_backlog: OnceLock::new(),
            registration: OnceLock::new(),
            trace: self.source.get().cloned().map(Trace::new),
            _counted: self.memory.count_call(),
        }))
    }
}

/// The work of a read, as far as its request shows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Effort {
    /// Single keys.
    Point,
    /// Ranges, which may turn out to be small.
    Range,
    /// Work that an [`Allowance`] cannot cut short.
    Scan,
}

impl Effort {
    pub(crate) const fn of_range(range_end: &[u8]) -> Self {
        if range_end.is_empty() {
            Self::Point
        } else {
            Self::Range
        }
    }
}

/// Builds a message again, byte for byte.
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
    _counted: Counted,
}

impl Drop for Shared {
    fn drop(&mut self) {
        self.connection.calls.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Call {
    /// The call of a request with `extensions`. A request that the node makes itself gets a new one.
    pub(crate) fn of(extensions: &http::Extensions, memory: &Memory) -> Self {
        extensions.get::<Self>().cloned().unwrap_or_else(|| {
            let call = Connection::new(memory).call();
            call.set_converted();
            call
        })
    }

    /// Counts a refusal if the node has too many calls for this one. Every connection may have a few.
    pub(crate) fn refusal(&self) -> Option<Counted> {
        let connection = &self.0.connection;
        let is_excess = connection.memory.has_too_many_calls()
            && connection.calls.load(Ordering::Relaxed) > CALLS_PER_CONNECTION_MIN;
        is_excess.then(|| {
            connection.add_slot();
            connection.memory.count_refusal()
        })
    }

    /// Notes that the service's messages are converted, as to JSON, before the client gets them.
    pub(crate) fn set_converted(&self) {
        self.0.is_direct.store(false, Ordering::Relaxed);
    }

    /// Whether [`Call::send`] may be used.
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

    fn memory(&self) -> &Memory {
        &self.0.connection.memory
    }

    /// Runs `work` for the next message, which may take `max` bytes. A read that turns out to be
    /// large starts again in a turn, which lasts until the message is encoded.
    pub(crate) async fn read<T>(
        &self,
        (effort, max): (Effort, u64),
        mut work: impl FnMut(&mut Allowance) -> Result<T, EtcdError>,
    ) -> Result<T, EtcdError> {
        let unreserved_bytes = self.memory().frame_bytes() as u64;
        let inline = |max| {
            Allowance::up_to(max).within(self.client().budget().reservation(), unreserved_bytes)
        };
        let (mut memory, mut turn) = (inline(max), None);
        let mut result = match effort {
            Effort::Point => work(&mut memory),
            Effort::Range => {
                let _permit = self.memory().inline_reads().acquire().await;
                memory = inline(max.min(INLINE_READ_BYTES)).visiting(INLINE_READ_KEYS);
                run_blocking(|| work(&mut memory))
            }
            Effort::Scan => Err(EtcdError::ResponseTooLarge),
        };
        while matches!(result, Err(EtcdError::ResponseTooLarge)) {
            let needed = match turn.take() {
                None => memory.bytes(),
                Some(_) => memory
                    .next_attempt_bytes()
                    .ok_or(EtcdError::ResponseTooLarge)?,
            };
            drop(memory);
            let waiting = Arc::clone(&self.0.connection.waiting);
            if Arc::strong_count(&waiting) > 2 && self.memory().has_too_many_waiting_reads() {
                return Err(EtcdError::TooManyRequests);
            }
            let (granted, reservation) = self.turn(needed).await?;
            (memory, turn) = (Allowance::up_to(max).within(reservation, 0), Some(granted));
            result = run_blocking(|| work(&mut memory));
        }
        if let (Ok(_), reservation @ Some(_)) = (&result, memory.take_reservation()) {
            self.0.sending.lock().prepare(turn, reservation);
        }
        result
    }

    async fn turn(&self, bytes: u64) -> Result<(Turn, Reservation), EtcdError> {
        let limit = Duration::from_millis(TURN_WAIT_MS);
        let granted = timeout(limit, self.client().turn(bytes)).await;
        granted.map_err(|_| EtcdError::Timeout)
    }

    /// Ends the turn of [`Call::read`] before a wait, and keeps the memory.
    pub(crate) fn end_turn(&self) {
        self.0.sending.lock().turn = None;
    }

    /// Waits for the memory to encode a response of `bytes`, unless [`Call::read`] has reserved it.
    /// After the timeout it goes on without, because the response is that of a committed write.
    pub(crate) async fn reserve(&self, bytes: usize) {
        if bytes <= self.memory().frame_bytes()
            || self.0.sending.lock().prepared_bytes() >= bytes as u64
        {
            return;
        }
        self.0.sending.lock().prepare(None, None);
        if let Ok((turn, reservation)) = self.turn(bytes as u64).await {
            self.0.sending.lock().prepare(Some(turn), Some(reservation));
        }
    }

    /// Says how to build the message of the last [`Call::read`] again. `reader` is called only if
    /// the message is large.
    pub(crate) fn allow_reload<F>(&self, reader: impl FnOnce() -> F)
    where
        F: Fn() -> Option<Pieces> + Send + Sync + 'static,
    {
        let mut sending = self.0.sending.lock();
        let bytes = sending.prepared_bytes();
        if bytes > 0 && self.is_direct() {
            let read = Arc::new(reader());
            sending.prepare_reload(Reload { bytes, read });
        }
    }

    /// Sends `messages` after what the body has yielded, without a copy. The caller accounts for
    /// their memory, and must return from the body's poll before it sends more.
    pub(crate) fn send(&self, messages: Pieces, reload: Option<Reload>) {
        self.0.sending.lock().enqueue(messages, reload);
        self.register();
    }

    /// Has `release` called when the client is behind and memory is needed.
    pub(crate) fn release_backlog_with(&self, release: impl Fn() + Send + Sync + 'static) {
        self.0.release_backlog.get_or_init(|| Box::new(release));
        self.register();
    }

    fn register(&self) {
        let holder = || Arc::downgrade(&self.0);
        (self.0.registration).get_or_init(|| self.client().budget().register(holder()));
    }
}
