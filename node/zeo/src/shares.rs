//! The table of everything that a memory limit is divided into.
//!
//! The shares are upper bounds. With replication's they stay below the limit, except for what the
//! tests state.

use standby_interface::limits::MEMORY_MIN_BYTES;
use standby_store::limits::ENGINE_MEMTABLE_BYTES;
use standby_zeo_store::limits::CHECKPOINT_RECORDS;

/// The memory limit that is assumed if neither a flag nor a cgroup sets one.
const DEFAULT_LIMIT_BYTES: u64 = 2 << 30;
/// The bounds of a socket's receive buffer. A smaller one would slow down an upload between zones.
/// With 32 KiB, Linux 6.1 also drops segments within the window that it announced before the accept, and
/// a relay takes their retransmissions for a lost connection.
const RECEIVE_BUFFER_BYTES_MIN: u64 = 64 << 10;
const RECEIVE_BUFFER_BYTES_MAX: u64 = 192 << 10;
/// A checkpoint starts after as many records as the limit divided by this. Five times as many may pile up,
/// and each is in memory several times while it is stored.
const CHECKPOINT_RECORDS_DIVISOR: u64 = 32 << 10;

/// The shares of one limit, in bytes. Connections and replication have theirs in common with etcd.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ZeoShares {
    /// Whether the process has a limit. Without one, clients wait but are never refused.
    pub is_limited: bool,
    /// The limit, or what is assumed without one.
    pub limit: u64,
    /// The caches of the object store.
    pub store_cache: u64,
    /// The block cache of its index.
    pub index_cache: u64,
    /// The memtables of that index.
    pub memtable: u64,
    /// Replies in flight, and merges of `BTrees`.
    pub replies: u64,
    /// Requests up to 1 MiB, which must not wait behind a larger one.
    pub requests: u64,
    /// Larger requests.
    pub large_requests: u64,
    /// Changes and blobs that are not in the log yet.
    pub drafts: u64,
    /// Iterators, what they read ahead, and the transactions that an undo log has found.
    pub cursors: u64,
    /// The objects of all open transactions.
    pub objects: u64,
    /// The objects of one transaction, which counts as at most three quarters of that share.
    pub objects_alone: u64,
    /// Commits that clients have not taken.
    pub invalidations: u64,
    /// The receive buffer of each socket. Linux doubles it, and cgroup v2 counts it.
    pub receive_buffer: u64,
}

impl ZeoShares {
    /// Divides the process's memory `limit`.
    #[must_use]
    pub fn of(limit: Option<u64>) -> Self {
        let assumed = limit.unwrap_or(DEFAULT_LIMIT_BYTES).max(MEMORY_MIN_BYTES);
        Self::divide(assumed, limit.is_some())
    }

    /// The largest record that a client may store. It is in memory more than three times meanwhile. A pack
    /// may take as much to find the references of a record.
    #[must_use]
    pub const fn stored_record_max(&self) -> u64 {
        self.part_of_limit(4)
    }

    /// The largest record that a client may load. It is in memory twice, beside the caches.
    #[must_use]
    pub const fn loaded_record_max(&self) -> u64 {
        self.part_of_limit(3)
    }

    /// The largest record that the node reads at all. A resync or a backup holds it twice, and is refused
    /// only if that would certainly kill the node.
    #[must_use]
    pub const fn copied_record_max(&self) -> u64 {
        self.part_of_limit(2)
    }

    /// The number of records after which a checkpoint starts, and that a large commit applies in one step.
    #[must_use]
    pub fn checkpoint_records(&self) -> usize {
        let fitting = usize::try_from(self.part_of_limit(CHECKPOINT_RECORDS_DIVISOR));
        fitting.unwrap_or(usize::MAX).min(CHECKPOINT_RECORDS)
    }

    const fn part_of_limit(&self, divisor: u64) -> u64 {
        if self.is_limited {
            self.limit / divisor
        } else {
            u64::MAX
        }
    }

    /// Divides exactly `limit`, however small it is.
    #[must_use]
    pub fn divide(limit: u64, is_limited: bool) -> Self {
        Self {
            is_limited,
            limit,
            store_cache: limit / 5,
            index_cache: limit / 10,
            memtable: (limit / 64).min(ENGINE_MEMTABLE_BYTES),
            replies: limit / 8,
            requests: limit / 32,
            large_requests: limit / 16,
            drafts: limit / 32,
            cursors: limit / 64,
            objects: limit / 4,
            objects_alone: limit / 2,
            invalidations: limit / 16,
            receive_buffer: (limit / 4096)
                .clamp(RECEIVE_BUFFER_BYTES_MIN, RECEIVE_BUFFER_BYTES_MAX),
        }
    }
}

#[cfg(test)]
mod tests;
