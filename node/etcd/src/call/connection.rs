//! What the calls of one connection share, and the limits on their number.
//!
//! Watch streams are counted apart from other calls. They stay open for days, and would otherwise
//! use up the calls that puts and reads need.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;
use standby_diagnosis::top::Source;
use standby_interface::budget::Client;
use tokio_util::sync::CancellationToken;

use crate::limits::{CALLS_PER_CONNECTION_MIN, SLOTS_PER_CONNECTION_MIN};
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
    /// Unset for the node's own calls.
    pub(crate) source: OnceLock<Arc<Source>>,
    watch_streams: Arc<AtomicU64>,
    other_calls: Arc<AtomicU64>,
    /// The highest sum of those two so far.
    peak_calls: AtomicU64,
    waiting_reads: Arc<AtomicU64>,
    /// The HTTP/2 library never frees its tables of calls, and queues refusals without a bound.
    slots: Mutex<Counted>,
    _counted: Counted,
}

/// Counts an open call until this is dropped.
pub(super) struct OpenCall {
    kind: CallKind,
    _on_connection: Counted,
    _on_node: Counted,
}

impl Connection {
    pub(crate) fn new(memory: &Memory) -> Arc<Self> {
        Arc::new(Self {
            memory: memory.clone(),
            client: memory.budget().client(),
            aborted: CancellationToken::new(),
            source: OnceLock::new(),
            watch_streams: Arc::default(),
            other_calls: Arc::default(),
            peak_calls: AtomicU64::new(0),
            waiting_reads: Arc::default(),
            slots: Mutex::new(memory.count_slots()),
            _counted: memory.count_connection(),
        })
    }

    /// Resolves when a response was given up, and the connection must close.
    pub(crate) async fn aborted(&self) {
        self.aborted.cancelled().await;
    }

    /// Whether it must read nothing for now. One that has had only a few calls at once never waits.
    pub(super) fn must_yield(&self) -> bool {
        let peak_calls = self.peak_calls.load(Ordering::Relaxed);
        self.memory.has_too_many_refusals() && !(1..=SLOTS_PER_CONNECTION_MIN).contains(&peak_calls)
    }

    fn open_calls(&self) -> u64 {
        self.watch_streams.load(Ordering::Relaxed) + self.other_calls.load(Ordering::Relaxed)
    }

    pub(super) fn count_call(&self, kind: CallKind) -> OpenCall {
        let (of_kind, on_node) = match kind {
            CallKind::WatchStream => (&self.watch_streams, self.memory.count_watch_stream()),
            CallKind::Other => (&self.other_calls, self.memory.count_call()),
        };
        let call = OpenCall {
            kind,
            _on_connection: Counted::new(of_kind, 1),
            _on_node: on_node,
        };
        let calls = self.open_calls();
        if self.peak_calls.fetch_max(calls, Ordering::Relaxed) < calls {
            self.add_slot();
        }
        call
    }

    /// Counts a refusal if the node has too many calls for `call`. Every connection may have a few.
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

    /// Counts a read that waits for a turn, and returns whether it is the connection's only one.
    pub(super) fn count_waiting_read(&self) -> (Counted, bool) {
        let waiting = Counted::new(&self.waiting_reads, 1);
        (waiting, self.waiting_reads.load(Ordering::Relaxed) == 1)
    }

    /// Adds a slot, and closes the connection if it then has too many.
    fn add_slot(&self) {
        if !self.memory.add_slot(&mut self.slots.lock()) {
            drop(self.memory.count_refusal());
            self.aborted.cancel();
        }
    }
}
