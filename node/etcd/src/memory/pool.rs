//! The one pool from which all clients take their memory.
//!
//! A measurement decides when the node reacts, and charges decide who pays. Neither would do alone:
//! charges miss caches and fragmentation, and a sample is too late for a burst. So the total is the last
//! sample, plus the change in the charges and the keys since then.

use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering::Relaxed};

use tokio::sync::Notify;

use super::pressure::{Pressure, Usage};
use super::shares::EtcdShares;
use super::tenants::Tenants;
use crate::limits::{MEMORY_CONNECTION_BYTES, MEMORY_SOCKET_BYTES};

/// What memory is charged for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Purpose {
    Connection,
    /// A watcher, or a call that may stay open for days.
    Stream,
    /// A connection's table of HTTP/2 streams, which never shrinks.
    Table,
    /// Any other call.
    Call,
    /// A call whose task has not run yet, whether or not it is refused.
    Queued,
    Request,
    /// A part of a response that the connection has taken but not written.
    Frame,
}

impl Purpose {
    const LASTING: [Self; 3] = [Self::Connection, Self::Stream, Self::Table];
    const PASSING: [Self; 4] = [Self::Call, Self::Queued, Self::Request, Self::Frame];

    pub(super) fn is_passing(self) -> bool {
        Self::PASSING.contains(&self)
    }
}

/// The charged bytes for each [`Purpose`].
#[derive(Debug, Default)]
pub(super) struct Charged([AtomicU64; Purpose::LASTING.len() + Purpose::PASSING.len()]);

impl Charged {
    pub fn add(&self, purpose: Purpose, bytes: u64) {
        self.0[purpose as usize].fetch_add(bytes, Relaxed);
    }

    pub fn subtract(&self, purpose: Purpose, bytes: u64) {
        self.0[purpose as usize].fetch_sub(bytes, Relaxed);
    }

    pub fn of(&self, purpose: Purpose) -> u64 {
        self.0[purpose as usize].load(Relaxed)
    }

    pub fn connections(&self) -> u64 {
        self.of(Purpose::Connection) / MEMORY_CONNECTION_BYTES
    }

    pub fn lasting(&self) -> u64 {
        Purpose::LASTING
            .into_iter()
            .map(|purpose| self.of(purpose))
            .sum()
    }

    pub fn passing(&self) -> u64 {
        Purpose::PASSING
            .into_iter()
            .map(|purpose| self.of(purpose))
            .sum()
    }
}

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
    /// Whether a client was refused at [`Pressure::Full`] since the last pass of the reclaimer.
    pub was_full: AtomicBool,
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
        let known = keys + lasting + passing + self.charged.connections() * MEMORY_SOCKET_BYTES;
        Some(Usage {
            limit: shares.limit,
            reserve: shares.reserve_bytes,
            total: known.saturating_add_signed(self.uncharged.load(Relaxed)),
            keys,
            lasting,
            passing,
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
