//! What the calls of one connection share, and the limits on their number.
//!
//! Watch streams are counted apart from other calls. They stay open for days, and would otherwise
//! use up the calls that puts and reads need.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};

use standby_diagnosis::top::Source;
use standby_interface::budget::Client;
use standby_interface::{Limit, Slot, rate_limited};
use tokio_util::sync::CancellationToken;

use crate::limits::{CALLS_PER_CONNECTION_MIN, RECONNECT_GRACE, TABLE_ENTRIES_MIN};
use crate::memory::{Activity, Counted, Memory};

/// The limit that a call counts toward.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CallKind {
    WatchStream,
    Other,
}

impl CallKind {
    pub(crate) const fn limit(self) -> Limit {
        match self {
            Self::WatchStream => Limit::WatchStreams,
            Self::Other => Limit::Calls,
        }
    }
}

/// One client connection.
#[derive(Debug)]
pub(crate) struct Connection {
    pub(super) memory: Memory,
    pub(super) client: Client,
    pub(crate) activity: Arc<Activity>,
    /// Identifies the client in traces. It is unset for the node's own calls.
    pub(crate) source: OnceLock<Arc<Source>>,
    /// Set for HTTP/1.1, whose connections may lose their slot between two calls.
    pub(crate) evictable_slot: OnceLock<Weak<Slot>>,
    /// Canceled to end the watch and keep-alive streams, including later ones.
    pub(super) streams_closing: CancellationToken,
    /// The most calls, including watch streams, that were open at once.
    peak_calls: AtomicU64,
    _counted: Counted,
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.memory.remove_table(&self.activity);
    }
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
        let activity = &connection.activity;
        match self.kind {
            CallKind::WatchStream => connection.add_watch_streams(-1),
            CallKind::Other => _ = activity.other_calls.fetch_sub(1, Ordering::Relaxed),
        }
        connection.update_slot();
    }
}

impl Connection {
    pub(crate) fn new(memory: &Memory) -> Arc<Self> {
        Arc::new(Self {
            memory: memory.clone(),
            client: memory.budget().client(),
            activity: Arc::default(),
            source: OnceLock::new(),
            evictable_slot: OnceLock::new(),
            streams_closing: CancellationToken::new(),
            peak_calls: AtomicU64::new(0),
            _counted: memory.count_connection(),
        })
    }

    /// Ends the watch and keep-alive streams with a status after which clients resume them. Resolves
    /// once all other calls have ended, however long they take, and their last bytes have had time to
    /// arrive.
    pub(crate) async fn drain(&self) {
        self.streams_closing.cancel();
        loop {
            let had_calls = self.other_calls() > 0;
            tokio::time::sleep(RECONNECT_GRACE).await;
            if !had_calls && self.other_calls() == 0 {
                return;
            }
        }
    }

    /// Whether the connection has more watch streams than it may keep now.
    pub(super) fn has_excess_watch_streams(&self) -> bool {
        let streams = self.activity.watch_streams.load(Ordering::Relaxed);
        let Some(keeps) = self.memory.watch_streams_cap().filter(|cap| streams > *cap) else {
            return false;
        };
        let peer = self.source.get().map(|source| source.peer());
        rate_limited!(per peer, tracing::warn!(
            limit = Limit::WatchStreams.label(),
            peer,
            streams,
            keeps,
            "the keys need memory; closing watch streams of a connection that holds the most"
        ));
        true
    }

    fn add_watch_streams(&self, change: i64) {
        self.memory
            .add_watch_streams(&self.activity.watch_streams, change);
    }

    pub(super) fn other_calls(&self) -> u64 {
        self.activity.other_calls.load(Ordering::Relaxed)
    }

    fn update_slot(&self) {
        match self.evictable_slot.get().and_then(Weak::upgrade) {
            Some(slot) if self.activity.open_calls() == 0 => slot.set_idle(),
            Some(slot) => slot.identify(),
            None => {}
        }
    }

    /// Whether the connection must stop reading until the node has answered its refused calls. A
    /// connection that has made calls, but never more than a few at once, is exempt.
    pub(super) fn must_yield(&self) -> bool {
        let peak_calls = self.peak_calls.load(Ordering::Relaxed);
        let is_exempt = (1..=TABLE_ENTRIES_MIN).contains(&peak_calls);
        self.memory.has_too_many_refusals() && !is_exempt
    }

    pub(super) fn count_call(self: &Arc<Self>, kind: CallKind) -> OpenCall {
        let on_node = match kind {
            CallKind::WatchStream => {
                self.add_watch_streams(1);
                self.memory.count_watch_stream()
            }
            CallKind::Other => {
                self.activity.other_calls.fetch_add(1, Ordering::Relaxed);
                self.memory.count_call()
            }
        };
        self.update_slot();
        let calls = self.activity.open_calls();
        let previous_peak = self.peak_calls.fetch_max(calls, Ordering::Relaxed);
        if calls > previous_peak.max(TABLE_ENTRIES_MIN) {
            self.memory.add_table_entry(&self.activity);
        }
        OpenCall {
            kind,
            connection: Arc::clone(self),
            _on_node: on_node,
        }
    }

    /// Counts a refusal if the node has too many calls to accept `call`. Every connection may have
    /// a few calls, however many the node has.
    pub(super) fn refusal(&self, call: &OpenCall) -> Option<Counted> {
        let is_excess = match call.kind {
            CallKind::WatchStream => {
                self.activity.open_calls() > CALLS_PER_CONNECTION_MIN
                    && self.memory.refuses_watch_stream()
            }
            CallKind::Other => {
                let calls = self.other_calls();
                calls > CALLS_PER_CONNECTION_MIN && self.memory.refuses_call(calls)
            }
        };
        is_excess.then(|| {
            self.activity.was_refused.store(true, Ordering::Relaxed);
            self.memory.add_table_entry(&self.activity);
            self.memory.count_refusal()
        })
    }
}
