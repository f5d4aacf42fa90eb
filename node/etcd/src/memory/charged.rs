//! The memory that a connection, a tenant or all clients are charged, by its purpose.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use super::load;

// A charge is a round estimate. It only ranks the holders, and bridges the time until the next sample.

/// Memory charged for a connection's buffers.
pub(crate) const MEMORY_CONNECTION_BYTES: u64 = 32 << 10;
/// Memory charged for an entry in a connection's table of streams, with those of its frames.
pub(crate) const MEMORY_TABLE_ENTRY_BYTES: u64 = 2 << 10;
/// The entries of a connection's table of streams that its own charge covers.
pub(crate) const TABLE_ENTRIES_MIN: u64 = 8;
/// Memory charged for a call in progress, in addition to its entry.
pub(crate) const MEMORY_CALL_BYTES: u64 = 8 << 10;

/// What memory is charged for. The lasting purposes precede [`Purpose::Call`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Purpose {
    Connection,
    /// A watcher, or a call that may stay open for days, with the data that it keeps.
    Stream,
    /// A connection's table of HTTP/2 streams, which never shrinks.
    Table,
    /// Any other call.
    Call,
    /// A call whose task has not run yet, whether or not it is refused.
    Queued,
    /// A request that is still arriving, or that its stream has not handled yet.
    Request,
    /// A complete request whose call ends by itself. It waits for the node, and not for its client.
    Received,
    /// The copies of an admitted write, until it is applied.
    Write,
    /// A part of a response that the connection has taken but not written.
    Frame,
}

impl Purpose {
    pub(super) fn is_passing(self) -> bool {
        self >= Self::Call
    }
}

/// The charged bytes for each [`Purpose`].
#[derive(Debug, Default)]
pub(super) struct Charged([AtomicU64; Purpose::Frame as usize + 1]);

impl Charged {
    /// Replaces a charge of `before` bytes by one of `after` bytes.
    pub fn change(&self, purpose: Purpose, before: u64, after: u64) {
        // The sum wraps, so this also subtracts.
        self.0[purpose as usize].fetch_add(after.wrapping_sub(before), Relaxed);
    }

    pub fn of(&self, purpose: Purpose) -> u64 {
        self.0[purpose as usize].load(Relaxed)
    }

    pub fn connections(&self) -> u64 {
        self.of(Purpose::Connection) / MEMORY_CONNECTION_BYTES
    }

    pub fn lasting(&self) -> u64 {
        self.0[..Purpose::Call as usize].iter().map(load).sum()
    }

    pub fn passing(&self) -> u64 {
        self.0[Purpose::Call as usize..].iter().map(load).sum()
    }
}
