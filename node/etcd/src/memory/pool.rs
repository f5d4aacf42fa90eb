//! The one pool from which all clients take their memory.
//!
//! A measurement decides when the node reacts, and charges decide who pays. Neither would do alone:
//! charges miss caches and fragmentation, and a sample is too late for a burst. So the total is the last
//! sample, plus the change in the charges and the keys since then.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering::Relaxed};

use parking_lot::Mutex;
use tokio::sync::Notify;

use super::admission::Gate;
use super::charged::{Charged, Purpose};
use super::pressure::{Pressure, Usage};
use super::ranking::Ranking;
use super::shares::EtcdShares;
use super::tenants::Tenants;
use super::trial::Places;

/// The kernel's memory for a socket without data. It counts toward a cgroup, but no sample shows it.
const MEMORY_SOCKET_BYTES: u64 = 4 << 10;

#[derive(Debug, Default)]
pub(super) struct Pool {
    /// `None` without a limit.
    pub shares: Option<EtcdShares>,
    /// The estimated memory of the key index and the leases.
    pub keys: AtomicU64,
    pub charged: Charged,
    pub tenants: Tenants,
    /// By how much the last sample exceeded the keys and the charges.
    uncharged: AtomicI64,
    /// The number of calls that clients have begun.
    pub calls: AtomicU64,
    pub gate: Mutex<Gate>,
    /// Each held connection has a clone.
    pub held: Arc<()>,
    pub trials: Places,
    /// The ranking at the last pass of the reclaimer.
    pub ranking: Mutex<Ranking>,
    /// Whether a call has been refused since that pass, or a client has added to an excess.
    pub is_wanted: AtomicBool,
    /// Wakes the reclaimer.
    pub under_pressure: Notify,
}

impl Pool {
    pub fn new(shares: Option<EtcdShares>) -> Self {
        // Without samples, the caches count as full.
        let caches = shares.as_ref().map_or(0, EtcdShares::caches_bytes);
        Self {
            shares,
            uncharged: caches.cast_signed().into(),
            ..Self::default()
        }
    }

    pub fn record_sample(&self, bytes: u64) {
        let known = self.keys.load(Relaxed) + self.charged.lasting() + self.charged.passing();
        self.uncharged
            .store(bytes.cast_signed() - known.cast_signed(), Relaxed);
        self.check();
    }

    /// The current usage; `None` without a limit.
    pub fn usage(&self) -> Option<Usage> {
        let shares = self.shares.as_ref()?;
        let keys = self.keys.load(Relaxed);
        let (lasting, passing) = (self.charged.lasting(), self.charged.passing());
        let held = (Arc::strong_count(&self.held) as u64 - 1) * MEMORY_SOCKET_BYTES;
        let sockets = self.charged.connections() * MEMORY_SOCKET_BYTES + held;
        let known = keys + lasting + passing + sockets;
        Some(Usage {
            limit: shares.limit,
            reserve: shares.reserve_bytes,
            total: known.saturating_add_signed(self.uncharged.load(Relaxed)),
            keys,
            lasting,
            passing,
            held,
            calls: self.charged.of(Purpose::Call),
        })
    }

    /// If the node is under pressure, wakes the reclaimer and returns the usage.
    pub fn check(&self) -> Option<Usage> {
        let usage = self
            .usage()
            .filter(|usage| usage.pressure() > Pressure::None)?;
        self.under_pressure.notify_one();
        Some(usage)
    }
}
