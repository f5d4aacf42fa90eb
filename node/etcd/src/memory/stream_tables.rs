//! Takes back the memory that connections keep after a burst of calls.
//!
//! The HTTP/2 library never shrinks a connection's table of streams. So a connection is charged an
//! entry for each call at its peak, and for each refused call, whose answer the library queues. The
//! entries that no open call uses are *spare*, and only closing the connection frees them.
//!
//! Beyond their share, the connections with the most spare entries are asked to reconnect, which fails
//! no request. Idle ones go first, because the others must also resume their watches. A quarter above
//! the share, the node is congested and new bursts are slowed down. Half above it, the connections that were
//! asked are closed.

use std::cmp::Reverse;
use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;
use standby_interface::Limit;
use tokio_util::sync::CancellationToken;

/// A connection's calls, and the signals that end it.
#[derive(Debug, Default)]
pub(crate) struct Activity {
    pub watch_streams: AtomicU64,
    pub other_calls: AtomicU64,
    pub was_refused: AtomicBool,
    /// Canceled to ask the client to reconnect.
    pub must_reconnect: CancellationToken,
    aborted: CancellationToken,
    aborted_at: OnceLock<Limit>,
}

impl Activity {
    pub fn open_calls(&self) -> u64 {
        self.watch_streams.load(Ordering::Relaxed) + self.other_calls.load(Ordering::Relaxed)
    }

    /// Closes the connection at once, because it has reached `limit`.
    pub fn abort(&self, limit: Limit) {
        self.aborted_at.get_or_init(|| limit);
        self.aborted.cancel();
    }

    /// Resolves after [`Activity::abort`].
    pub async fn aborted(&self) -> Limit {
        self.aborted.cancelled().await;
        *self
            .aborted_at
            .get()
            .expect("an abort sets its limit first")
    }
}

/// The tables of all connections. The totals change only under the lock.
#[derive(Debug, Default)]
pub(super) struct StreamTables {
    /// By the address of their [`Activity`].
    tables: Mutex<HashMap<usize, Table>>,
    entries: AtomicU64,
    /// The entries of the connections that were not asked to reconnect.
    staying_entries: AtomicU64,
}

#[derive(Debug)]
struct Table {
    activity: Arc<Activity>,
    entries: u64,
}

impl Table {
    fn is_staying(&self) -> bool {
        !self.activity.must_reconnect.is_cancelled()
    }

    /// The order in which tables are taken back; `None` if this one has no spare entry.
    fn rank(&self) -> Option<impl Ord + use<>> {
        let open_calls = self.activity.open_calls();
        let spare = self.entries.saturating_sub(open_calls);
        let was_refused = self.activity.was_refused.load(Ordering::Relaxed);
        (spare > 0).then_some((!was_refused, open_calls > 0, Reverse(spare)))
    }
}

impl StreamTables {
    pub fn add_entry(&self, activity: &Arc<Activity>) {
        let mut tables = self.tables.lock();
        let table = tables.entry(Arc::as_ptr(activity).addr());
        let table = table.or_insert_with(|| Table {
            activity: Arc::clone(activity),
            entries: 0,
        });
        table.entries += 1;
        self.entries.fetch_add(1, Ordering::Relaxed);
        self.staying_entries
            .fetch_add(table.is_staying().into(), Ordering::Relaxed);
    }

    pub fn remove(&self, activity: &Arc<Activity>) {
        let mut tables = self.tables.lock();
        if let Some(table) = tables.remove(&Arc::as_ptr(activity).addr()) {
            self.entries.fetch_sub(table.entries, Ordering::Relaxed);
            if table.is_staying() {
                self.staying_entries
                    .fetch_sub(table.entries, Ordering::Relaxed);
            }
        }
    }

    /// The spare entries, given the `open_calls` of all connections.
    pub fn spare(&self, open_calls: u64) -> u64 {
        self.entries
            .load(Ordering::Relaxed)
            .saturating_sub(open_calls)
    }

    pub fn is_congested(&self, open_calls: u64, share: u64) -> bool {
        self.spare(open_calls) > share + share / 4
    }

    /// Brings the spare entries within their `share`. It goes an eighth further, so that the next
    /// call need not search again.
    pub fn reclaim(&self, open_calls: u64, share: u64) {
        let staying = || {
            self.staying_entries
                .load(Ordering::Relaxed)
                .saturating_sub(open_calls)
        };
        let ceiling = share + share / 2;
        let must_abort = self.spare(open_calls) > ceiling;
        if staying() <= share && !must_abort {
            return;
        }
        let mut tables = self.tables.lock();
        let ranked = tables
            .values_mut()
            .filter_map(|table| Some((table.rank()?, table)));
        let mut ranked: Vec<_> = ranked.collect();
        ranked.sort_unstable_by(|(left, _), (right, _)| left.cmp(right));
        let margin = share / 8;
        for (_, table) in ranked {
            if table.is_staying() && staying() > share - margin {
                self.staying_entries
                    .fetch_sub(table.entries, Ordering::Relaxed);
                table.activity.must_reconnect.cancel();
            }
            if must_abort && !table.is_staying() && self.spare(open_calls) > ceiling - margin {
                let entries = std::mem::take(&mut table.entries);
                self.entries.fetch_sub(entries, Ordering::Relaxed);
                table.activity.abort(Limit::StreamTables);
            }
        }
    }
}

#[cfg(test)]
mod tests;
