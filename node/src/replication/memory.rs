//! The process's memory limit: replication's share of it, and what the interface reports.

use std::sync::atomic::{AtomicBool, AtomicU64};

use crate::limits::{LOG_BACKLOG_BYTES, MEMORY_BUFFER_DIVISOR, RESTORE_BACKLOG_BYTES};

/// The memory limit and its use.
#[derive(Debug, Default)]
pub struct MemoryUse {
    /// The limit in bytes.
    pub limit: Option<u64>,
    /// The interface's estimate of the memory that its state takes.
    pub state_bytes: AtomicU64,
    /// The smallest limit at which the state would not fill its share.
    pub needed_limit_bytes: AtomicU64,
    /// Writes are refused because the state fills its share of the limit.
    pub full: AtomicBool,
}

/// The size of a cache or queue that takes `full_bytes` if the memory `limit` allows.
#[must_use]
pub fn buffer_bytes(limit: Option<u64>, full_bytes: u64) -> u64 {
    limit.map_or(full_bytes, |limit| {
        full_bytes.min(limit / MEMORY_BUFFER_DIVISOR)
    })
}

impl MemoryUse {
    /// A follower stops reading entries while more than this is waiting for its disk.
    #[must_use]
    pub fn log_backlog_bytes(&self) -> u64 {
        buffer_bytes(self.limit, LOG_BACKLOG_BYTES)
    }

    /// A follower stops reading a snapshot while more than this is waiting for the state machine.
    #[must_use]
    pub fn restore_backlog_bytes(&self) -> u64 {
        buffer_bytes(self.limit, RESTORE_BACKLOG_BYTES)
    }
}
