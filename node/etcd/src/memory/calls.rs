//! Decides how fast connections and their calls may arrive.

use std::net::IpAddr;
use std::sync::Arc;

use super::ranking::Owner;
use super::{Charge, Memory, Purpose};

/// Connections read nothing while this many calls wait for their task. A sample then misses at most 4
/// MiB.
const QUEUED_CALLS_MAX: u64 = 512;
/// Memory charged for the headers and frames of a call whose task has not run yet.
const MEMORY_QUEUED_CALL_BYTES: u64 = 256;
/// A connection may have one call for each this much of the limit, so its calls take at most an eighth.
const MEMORY_PER_CALL_BYTES: u64 = 64 << 10;

impl Memory {
    /// Counts the socket of a held connection until this is dropped.
    pub(crate) fn count_held(&self) -> Arc<()> {
        Arc::clone(&self.used.pool.held)
    }

    /// The number of held connections.
    pub(crate) fn held_count(&self) -> usize {
        Arc::strong_count(&self.used.pool.held) - 1
    }

    /// Notes that the node has closed a held connection from `address`, because it made a call after its trial.
    pub(crate) fn expect_retrial(&self, address: Option<IpAddr>) {
        let owner = Owner::Address(address);
        self.used.pool.gate.lock().expect_retrial(owner);
    }

    /// Whether connections must read slowly, so that their calls need not be refused.
    pub(crate) fn is_congested(&self) -> bool {
        let usage = self.used.pool.usage();
        usage.is_some_and(|usage| usage.is_congested())
    }

    /// Counts a call until its task runs; `None` without a limit. A call allocates much of its memory
    /// only then, so a long queue would make the samples too low.
    pub(crate) fn count_queued_call(&self) -> Option<Charge> {
        let charge = || (self.own_account()).charge(Purpose::Queued, MEMORY_QUEUED_CALL_BYTES);
        self.limit().map(|_| charge())
    }

    pub(crate) fn has_too_many_queued_calls(&self) -> bool {
        self.charged(Purpose::Queued) > QUEUED_CALLS_MAX * MEMORY_QUEUED_CALL_BYTES
    }

    /// The limit on concurrent calls that a connection announces; `None` without a memory limit. A
    /// client queues its further calls, so that they need not be refused.
    pub(crate) fn calls_per_connection_max(&self) -> Option<u32> {
        u32::try_from(self.limit()? / MEMORY_PER_CALL_BYTES).ok()
    }
}
