//! Tracks the use of the process's memory limit, and decides what still fits.
//!
//! The keys and the caches have fixed [shares](shares). All that they leave free is one [pool](pool)
//! for the clients. While it has memory to spare, no client notices a limit. Under
//! [pressure](pressure), those that [hold the most](ranking) are refused first, and then
//! [disconnected](victims).
//!
//! Whether the keys are full, and whether a write's response fits, never depends on a measurement.

mod account;
mod admission;
mod allowance;
mod calls;
mod charged;
mod footprint;
mod keys;
mod pool;
mod pressure;
mod ranking;
mod reclaimer;
mod responses;
mod shares;
mod tenants;
mod trial;
mod victims;

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use standby_diagnosis::top::Holding;
use standby_interface::budget::Budget;
use standby_interface::limits::MEMORY_MIN_BYTES;
use standby_store::engine::FjallOptions;
use tokio::sync::Semaphore;

use crate::limits::RECORD_CACHE_BYTES;

pub(crate) use account::{Account, Charge};
pub(crate) use admission::{Admission, Stage};
pub use allowance::Allowance;
pub(crate) use allowance::Attempt;
pub(crate) use charged::{
    MEMORY_CALL_BYTES, MEMORY_CONNECTION_BYTES, MEMORY_TABLE_ENTRY_BYTES, Purpose,
    TABLE_ENTRIES_MIN,
};
pub(crate) use footprint::Footprint;
use pool::Pool;
pub(crate) use pressure::{CALLS_PER_CONNECTION_MIN, Pressure};
pub(crate) use reclaimer::Reclaimable;
use shares::EtcdShares;
pub(crate) use trial::{TRIAL_REVIEW, Verdict};

/// The process's memory limit and its use. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct Memory {
    used: Arc<Used>,
    /// Created on first use, because most instances serve no clients.
    budget: Arc<OnceLock<Budget>>,
}

#[derive(Debug, Default)]
struct Used {
    pool: Arc<Pool>,
    accounts: reclaimer::Accounts,
    own_account: OnceLock<Arc<Account>>,
    /// The part of the state that deleted keys take until the next compaction.
    tombstones: AtomicU64,
    /// The part of the state that old versions take until the next compaction.
    history: AtomicU64,
    /// Whether the current revision is the compacted one.
    is_fully_compacted: AtomicBool,
    inline_reads: OnceLock<Semaphore>,
    returned_values: OnceLock<Arc<Semaphore>>,
}

fn load(amount: &AtomicU64) -> u64 {
    amount.load(Ordering::Relaxed)
}

impl Memory {
    /// Divides `limit` bytes. Without a limit, nothing is refused and caches have their full size.
    #[must_use]
    pub fn new(limit: Option<u64>) -> Self {
        let limit = limit.map(|limit| limit.max(MEMORY_MIN_BYTES));
        let used = Used {
            pool: Arc::new(Pool::new(limit.map(EtcdShares::of))),
            ..Used::default()
        };
        Self {
            used: Arc::new(used),
            budget: Arc::default(),
        }
    }

    /// The limit in bytes.
    #[must_use]
    pub fn limit(&self) -> Option<u64> {
        self.used.pool.shares.map(|shares| shares.limit)
    }

    /// Returns the share that `pick` selects, or `u64::MAX` without a limit.
    fn share(&self, pick: impl FnOnce(&EtcdShares) -> u64) -> u64 {
        self.used.pool.shares.as_ref().map_or(u64::MAX, pick)
    }

    /// Fits the engine's cache, memtables and unsynced segments to the limit.
    pub(crate) fn size_engine(&self, options: &FjallOptions) -> FjallOptions {
        let Some(shares) = &self.used.pool.shares else {
            return options.clone();
        };
        FjallOptions {
            cache_bytes: shares.block_cache_bytes,
            memtable_bytes: options.memtable_bytes.min(shares.memtable_bytes),
            segment_bytes: options.segment_bytes.min(shares.memtable_bytes),
            ..options.clone()
        }
    }

    pub(crate) fn record_cache_bytes(&self) -> usize {
        let share = usize::try_from(self.share(|shares| shares.record_cache_bytes));
        share.map_or(RECORD_CACHE_BYTES, |share| share.min(RECORD_CACHE_BYTES))
    }

    /// Corrects the estimated usage with a measurement of the whole process.
    pub fn record_sample(&self, bytes: u64) {
        self.used.pool.record_sample(bytes);
    }

    /// The estimated memory of the whole process, which is 0 without a limit.
    pub(crate) fn used_bytes(&self) -> u64 {
        self.used.pool.usage().map_or(0, |usage| usage.total)
    }

    /// The usage at which the node begins to react, which is 0 without a limit.
    pub(crate) fn threshold_bytes(&self) -> u64 {
        let usage = self.used.pool.usage();
        usage.map_or(0, |usage| usage.threshold(Pressure::Tight))
    }

    pub(crate) fn pressure(&self) -> Pressure {
        let usage = self.used.pool.usage();
        usage.map_or(Pressure::None, |usage| usage.pressure())
    }

    pub(crate) fn open_account(&self) -> Arc<Account> {
        Account::new(&self.used.pool)
    }

    /// The account for memory that belongs to no single connection.
    pub(crate) fn own_account(&self) -> &Arc<Account> {
        self.used.own_account.get_or_init(|| self.open_account())
    }

    /// Sets the number of connections that the open file limit allows, of which no tenant may take all.
    pub(crate) fn set_connections_max(&self, connections: u64) {
        _ = self.used.pool.tenants.connections_max.set(connections);
    }

    /// What each connected tenant holds.
    pub(crate) fn holdings(&self) -> Vec<Holding> {
        self.used.pool.tenants.holdings()
    }

    fn charged(&self, purpose: Purpose) -> u64 {
        self.used.pool.charged.of(purpose)
    }

    /// The memory that is charged to clients outside the [budget](Memory::budget).
    pub(crate) fn client_bytes(&self) -> u64 {
        self.used.pool.charged.lasting() + self.used.pool.charged.passing()
    }
}
