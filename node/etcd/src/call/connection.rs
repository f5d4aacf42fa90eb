//! What the calls of one connection share, and the limits on their number.
//!
//! Watch streams are counted apart from other calls. They stay open for days, and would otherwise
//! use up the calls that puts and reads need.
//!
//! The HTTP/2 library never shrinks a connection's table of streams, and it queues refusals without
//! a bound. So a connection is also charged a *slot* whenever it reaches a new peak of concurrent
//! calls, and for each refused call. It keeps its slots until it closes.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Instant;

use parking_lot::Mutex;
use standby_diagnosis::top::Source;
use standby_interface::budget::Client;
use tokio_util::sync::CancellationToken;

use crate::limits::{
    CALLS_PER_CONNECTION_MIN, SLOTS_PER_CONNECTION_MIN, WATCH_STREAMS_WARNING_EVERY,
};
use crate::memory::{Counted, Memory};

/// The limit that a call counts toward.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CallKind {
    WatchStream,
    Other,
}

/// One client connection.
#[derive(Debug)]
pub(crate) struct Connection {
    pub(super) memory: Memory,
    pub(super) client: Client,
    /// Canceled to close the connection at once.
    pub(super) aborted: CancellationToken,
    /// Identifies the client in traces. It is unset for the node's own calls.
    pub(crate) source: OnceLock<Arc<Source>>,
    /// Canceled to end the watch streams, including later ones.
    pub(super) watch_streams_closing: CancellationToken,
    watch_streams: AtomicU64,
    /// When the loss of watch streams was last logged.
    warned_at: Mutex<Option<Instant>>,
    other_calls: AtomicU64,
    /// The most calls, including watch streams, that were open at once.
    peak_calls: AtomicU64,
    waiting_reads: Arc<AtomicU64>,
    /// The connection's part of the node's slots.
    slots: Mutex<Counted>,
    _counted: Counted,
}

/// Counts an open call until this is dropped.
pub(super) struct OpenCall {
    kind: CallKind,
    connection: Arc<Connection>,
    _on_node: Counted,
}

impl Drop for OpenCall {
    fn drop(&mut self) {
        let connection = &self.connection;
        match self.kind {
            CallKind::WatchStream => connection.add_watch_streams(-1),
            CallKind::Other => _ = connection.other_calls.fetch_sub(1, Ordering::Relaxed),
        }
    }
}

impl Connection {
    pub(crate) fn new(memory: &Memory) -> Arc<Self> {
        Arc::new(Self {
            memory: memory.clone(),
            client: memory.budget().client(),
            aborted: CancellationToken::new(),
            source: OnceLock::new(),
            watch_streams_closing: CancellationToken::new(),
            watch_streams: AtomicU64::new(0),
            warned_at: Mutex::default(),
            other_calls: AtomicU64::new(0),
            peak_calls: AtomicU64::new(0),
            waiting_reads: Arc::default(),
            slots: Mutex::new(memory.count_slots()),
            _counted: memory.count_connection(),
        })
    }

    /// Resolves when the connection must close at once, because a response cannot be finished or
    /// the connection has too many slots.
    pub(crate) async fn aborted(&self) {
        self.aborted.cancelled().await;
    }

    /// Ends the watch streams with a status after which clients resume them.
    pub(crate) fn close_watch_streams(&self) {
        self.watch_streams_closing.cancel();
    }

    /// Whether the connection has more watch streams than it may keep now. That is logged at a limited
    /// rate.
    pub(super) fn has_excess_watch_streams(&self) -> bool {
        let streams = self.watch_streams.load(Ordering::Relaxed);
        let Some(keeps) = self.memory.watch_streams_cap().filter(|cap| streams > *cap) else {
            return false;
        };
        let mut warned_at = self.warned_at.lock();
        if warned_at.is_none_or(|at| at.elapsed() >= WATCH_STREAMS_WARNING_EVERY) {
            *warned_at = Some(Instant::now());
            tracing::warn!(
                peer = self.source.get().map(|source| source.peer()),
                streams,
                keeps,
                "memory is short; closing watch streams of a connection that holds the most"
            );
        }
        true
    }

    fn add_watch_streams(&self, change: i64) {
        self.memory.add_watch_streams(&self.watch_streams, change);
    }

    /// Whether the connection must stop reading until the node has answered its refused calls. A
    /// connection that has made calls, but never more than a few at once, is exempt.
    pub(super) fn must_yield(&self) -> bool {
        let peak_calls = self.peak_calls.load(Ordering::Relaxed);
        let is_exempt = (1..=SLOTS_PER_CONNECTION_MIN).contains(&peak_calls);
        self.memory.has_too_many_refusals() && !is_exempt
    }

    fn open_calls(&self) -> u64 {
        self.watch_streams.load(Ordering::Relaxed) + self.other_calls.load(Ordering::Relaxed)
    }

    pub(super) fn count_call(self: &Arc<Self>, kind: CallKind) -> OpenCall {
        let on_node = match kind {
            CallKind::WatchStream => {
                self.add_watch_streams(1);
                self.memory.count_watch_stream()
            }
            CallKind::Other => {
                self.other_calls.fetch_add(1, Ordering::Relaxed);
                self.memory.count_call()
            }
        };
        let call = OpenCall {
            kind,
            connection: Arc::clone(self),
            _on_node: on_node,
        };
        let calls = self.open_calls();
        if self.peak_calls.fetch_max(calls, Ordering::Relaxed) < calls {
            self.add_slot();
        }
        call
    }

    /// Counts a refusal if the node has too many calls to accept `call`. Every connection may have
    /// a few calls, however many the node has.
    pub(super) fn refusal(&self, call: &OpenCall) -> Option<Counted> {
        let is_excess = match call.kind {
            CallKind::WatchStream => {
                self.open_calls() > CALLS_PER_CONNECTION_MIN && self.memory.refuses_watch_stream()
            }
            CallKind::Other => {
                self.other_calls.load(Ordering::Relaxed) > CALLS_PER_CONNECTION_MIN
                    && self.memory.has_too_many_calls()
            }
        };
        is_excess.then(|| {
            self.add_slot();
            self.memory.count_refusal()
        })
    }

    /// Counts a read that waits for a turn, until the result is dropped.
    pub(super) fn count_waiting_read(&self) -> Counted {
        Counted::new(&self.waiting_reads, 1)
    }

    pub(super) fn waiting_reads(&self) -> u64 {
        self.waiting_reads.load(Ordering::Relaxed)
    }

    /// Adds a slot, and closes the connection if it then has too many.
    fn add_slot(&self) {
        if !self.memory.add_slot(&mut self.slots.lock()) {
            self.memory.note_refusal();
            self.aborted.cancel();
        }
    }
}
