//! What the calls of one connection share, and what they are charged.
//!
//! The HTTP/2 library never shrinks a connection's table of streams. So a connection is charged an
//! entry for each call at its peak, and only closing it frees them.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, OnceLock, Weak};

use futures::task::AtomicWaker;
use parking_lot::Mutex;
use standby_diagnosis::top::Source;
use standby_interface::budget::Client;
use standby_interface::{Limit, Slot};
use tokio_util::sync::CancellationToken;

use crate::auth::AuthStore;
use crate::limits::RECONNECT_GRACE;
use crate::memory::{
    Account, Charge, MEMORY_CALL_BYTES, MEMORY_CONNECTION_BYTES, MEMORY_TABLE_ENTRY_BYTES, Memory,
    Purpose, Reclaimable, TABLE_ENTRIES_MIN,
};

/// Memory charged for a watch stream, in addition to its entry and its watchers.
const MEMORY_WATCH_STREAM_BYTES: u64 = 8 << 10;
/// Memory charged for a keep-alive stream, an observer or a waiter, in addition to its entry.
const MEMORY_LASTING_CALL_BYTES: u64 = 12 << 10;

/// How long a call may stay open.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CallKind {
    WatchStream,
    /// A keep-alive stream, an observer, or a waiter for a lock or an election.
    Lasting,
    /// A call that ends by itself.
    Passing,
}

impl CallKind {
    pub(crate) const fn limit(self) -> Limit {
        match self {
            Self::WatchStream => Limit::WatchStreams,
            Self::Lasting | Self::Passing => Limit::Calls,
        }
    }
}

/// One client connection, or the stand-in for one in a call that the node makes itself.
#[derive(Debug)]
pub(crate) struct Connection {
    pub(crate) memory: Memory,
    pub(super) client: Client,
    pub(crate) account: Arc<Account>,
    /// Identifies the client in traces. It is unset for the node's own calls.
    pub(crate) source: OnceLock<Arc<Source>>,
    /// Set for HTTP/1.1, whose connections may lose their slot between two calls.
    pub(crate) evictable_slot: OnceLock<Weak<Slot>>,
    /// Canceled to end the watch and keep-alive streams, including later ones.
    pub(super) streams_closing: CancellationToken,
    /// The most entries that the table of streams has had in use.
    peak_entries: AtomicU64,
    /// The refused calls whose tasks have not answered yet.
    open_refusals: AtomicU64,
    /// A call that was refused or has failed keeps its entry until its answer is written.
    unflushed_errors: AtomicU64,
    /// A read that waits for either of those.
    pub(super) blocked_read: AtomicWaker,
    /// Held by the write that is next to wait for the memory of its response, so that connections take turns.
    pub(super) returning: tokio::sync::Mutex<()>,
    table: Mutex<Charge>,
    _buffers: Charge,
    _reclaimable: Option<Reclaimable>,
}

/// Counts an open call until this is dropped.
pub(super) struct OpenCall {
    pub(super) kind: CallKind,
    connection: Arc<Connection>,
    charge: Charge,
    is_refused: AtomicBool,
}

impl Drop for OpenCall {
    fn drop(&mut self) {
        let account = &self.connection.account;
        account.calls.fetch_sub(1, Relaxed);
        if self.kind == CallKind::WatchStream {
            account.watch_streams.fetch_sub(1, Relaxed);
        }
        if *self.is_refused.get_mut() && self.connection.open_refusals.fetch_sub(1, Relaxed) == 1 {
            self.connection.blocked_read.wake();
        }
        self.connection.update_slot();
    }
}

impl Connection {
    /// A connection that was just accepted.
    pub(crate) fn of_client(memory: &Memory) -> Arc<Self> {
        let connection = Self::internal(memory);
        Arc::new(Self {
            _buffers: (connection.account).charge(Purpose::Connection, MEMORY_CONNECTION_BYTES),
            _reclaimable: Some(memory.make_reclaimable(&connection.account)),
            ..connection
        })
    }

    pub(super) fn internal(memory: &Memory) -> Self {
        let account = memory.open_account();
        Self {
            memory: memory.clone(),
            client: memory.budget().client(),
            source: OnceLock::new(),
            evictable_slot: OnceLock::new(),
            streams_closing: CancellationToken::new(),
            peak_entries: AtomicU64::new(0),
            open_refusals: AtomicU64::new(0),
            unflushed_errors: AtomicU64::new(0),
            blocked_read: AtomicWaker::new(),
            returning: tokio::sync::Mutex::default(),
            table: Mutex::new(account.charge(Purpose::Table, 0)),
            _buffers: account.charge(Purpose::Connection, 0),
            _reclaimable: None,
            account,
        }
    }

    /// Makes this a connection of `user`, if that is the first tenant to use it.
    pub(crate) fn identify(&self, auth: &AuthStore, user: &str) {
        if !self.account.has_tenant() && auth.has_neighbors(user) {
            self.client.join(self.account.assign(user));
        }
    }

    /// Ends the watch and keep-alive streams with a status after which clients resume them. Resolves
    /// once all other calls have ended, however long they take, and their last bytes have had time to
    /// arrive.
    pub(crate) async fn drain(&self) {
        self.streams_closing.cancel();
        let account = &self.account;
        let has_calls = || account.calls.load(Relaxed) > account.watch_streams.load(Relaxed);
        loop {
            let was_busy = has_calls();
            tokio::time::sleep(RECONNECT_GRACE).await;
            if !was_busy && !has_calls() {
                return;
            }
        }
    }

    fn update_slot(&self) {
        match self.evictable_slot.get().and_then(Weak::upgrade) {
            Some(slot) if self.account.calls.load(Relaxed) == 0 => slot.set_idle(),
            Some(slot) => slot.identify(),
            None => {}
        }
    }

    /// Whether the connection must stop reading until the node has started its queued calls. A
    /// connection that has made calls, but never more than a few at once, is exempt.
    pub(super) fn must_yield(&self) -> bool {
        let is_exempt = (1..=TABLE_ENTRIES_MIN).contains(&self.peak_entries.load(Relaxed));
        self.memory.has_too_many_queued_calls() && !is_exempt
    }

    pub(super) fn has_open_refusals(&self) -> bool {
        self.open_refusals.load(Relaxed) > 0
    }

    /// Notes that a call has ended with an answer that has only headers.
    pub(crate) fn count_error(&self) {
        self.unflushed_errors.fetch_add(1, Relaxed);
    }

    pub(super) fn unflushed_errors(&self) -> u64 {
        self.unflushed_errors.load(Relaxed)
    }

    /// Notes that the socket has taken all that was written to it.
    pub(super) fn flushed(&self) {
        self.unflushed_errors.store(0, Relaxed);
    }

    pub(super) fn count_call(self: &Arc<Self>, kind: CallKind) -> OpenCall {
        let account = &self.account;
        account.note_call();
        let calls = account.calls.fetch_add(1, Relaxed) + 1;
        let charge = match kind {
            CallKind::WatchStream => {
                account.watch_streams.fetch_add(1, Relaxed);
                account.charge(Purpose::Stream, MEMORY_WATCH_STREAM_BYTES)
            }
            CallKind::Lasting => account.charge(Purpose::Stream, MEMORY_LASTING_CALL_BYTES),
            CallKind::Passing => account.charge(Purpose::Call, MEMORY_CALL_BYTES),
        };
        self.update_slot();
        let entries = calls.max(self.unflushed_errors());
        if entries
            > self
                .peak_entries
                .fetch_max(entries, Relaxed)
                .max(TABLE_ENTRIES_MIN)
        {
            self.table
                .lock()
                .resize((entries - TABLE_ENTRIES_MIN) * MEMORY_TABLE_ENTRY_BYTES);
        }
        OpenCall {
            kind,
            connection: Arc::clone(self),
            charge,
            is_refused: AtomicBool::new(false),
        }
    }

    /// Returns whether the node has the memory for `call`, and counts a refusal if not.
    pub(super) fn admit(&self, call: &OpenCall) -> bool {
        let fits = call.charge.fits();
        if !fits && !call.is_refused.swap(true, Relaxed) {
            self.open_refusals.fetch_add(1, Relaxed);
        }
        fits
    }
}
