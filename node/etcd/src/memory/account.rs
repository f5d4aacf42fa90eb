//! What one connection holds of the [pool](super::pool).

use std::net::IpAddr;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::Mutex;
use standby_interface::Limit;
use standby_interface::budget::Group;
use tokio::sync::SetOnce;

use super::admission::{Admission, Stage};
use super::charged::{Charged, MEMORY_CALL_BYTES, Purpose};
use super::pool::Pool;
use super::pressure::{Demand, Share};
use super::ranking::Owner;
use super::tenants::Tenant;
use super::trial::{Trial, Verdict};

/// A connection's charges and calls, and the signals with which the node takes them back.
#[derive(Debug)]
pub(crate) struct Account {
    pool: Arc<Pool>,
    pub(super) charged: Charged,
    pub(super) tenant: OnceLock<Arc<Tenant>>,
    pub address: OnceLock<IpAddr>,
    /// The number of its last call among those of all clients, or 0.
    pub(super) last_call: AtomicU64,
    has_token: Mutex<bool>,
    trial: Mutex<Option<Trial>>,
    /// The open calls of every kind.
    pub calls: AtomicU64,
    pub watch_streams: AtomicU64,
    /// Asks the client to reconnect, because it has reached this limit.
    pub reconnect: SetOnce<Limit>,
    /// Closes the connection at once.
    pub abort: SetOnce<Limit>,
    /// The reclaimer's passes for which the connection's calls have waited for the client.
    pub(super) stalled_passes: AtomicU32,
    /// The reclaimer's passes since one of the signals was set.
    pub(super) leaving_passes: AtomicU32,
}

impl Account {
    pub(super) fn new(pool: &Arc<Pool>) -> Arc<Self> {
        Arc::new(Self {
            pool: Arc::clone(pool),
            charged: Charged::default(),
            tenant: OnceLock::new(),
            address: OnceLock::new(),
            last_call: AtomicU64::new(0),
            has_token: Mutex::new(false),
            trial: Mutex::new(None),
            calls: AtomicU64::new(0),
            watch_streams: AtomicU64::new(0),
            reconnect: SetOnce::new(),
            abort: SetOnce::new(),
            stalled_passes: AtomicU32::new(0),
            leaving_passes: AtomicU32::new(0),
        })
    }

    /// Charges `bytes`, whether they [fit](Charge::fits) or not.
    pub fn charge(self: &Arc<Self>, purpose: Purpose, bytes: u64) -> Charge {
        let mut charge = Charge {
            account: Arc::clone(self),
            purpose,
            bytes: 0,
            tenant_bytes: 0,
        };
        charge.resize(bytes);
        charge
    }

    /// An empty charge for a request; `None` without a limit.
    pub fn request(self: &Arc<Self>) -> Option<Charge> {
        self.charge_if_limited(Purpose::Request)
    }

    pub fn charge_if_limited(self: &Arc<Self>, purpose: Purpose) -> Option<Charge> {
        let has_limit = self.pool.shares.is_some();
        has_limit.then(|| self.charge(purpose, 0))
    }

    /// The open calls that end by themselves.
    pub fn passing_calls(&self) -> u64 {
        self.charged.of(Purpose::Call) / MEMORY_CALL_BYTES
    }

    /// Notes that the connection's calls have advanced, or wait for the node.
    pub fn reset_stall(&self) {
        self.stalled_passes.store(0, Relaxed);
    }

    /// The holder's share of `amount`. The holder is the connection's tenant, or else the connection.
    fn share(&self, amount: impl Fn(&Charged) -> u64) -> Share {
        let (charged, holders) = match self.tenant.get() {
            Some(tenant) => (&tenant.charged, self.pool.tenants.count()),
            None => (&self.charged, self.pool.charged.connections().max(1)),
        };
        let held = amount(charged);
        Share { held, holders }
    }

    pub(super) fn owner(&self) -> Owner {
        let address = Owner::Address(self.address.get().copied());
        let tenant = |tenant: &Arc<Tenant>| Owner::Tenant(Arc::as_ptr(tenant).addr());
        self.tenant.get().map_or(address, tenant)
    }

    pub fn note_call(&self) {
        let number = self.pool.calls.fetch_add(1, Relaxed) + 1;
        self.last_call.store(number, Relaxed);
    }

    pub fn is_leaving(&self) -> bool {
        self.reconnect.initialized() || self.abort.initialized()
    }

    /// Applies the rules of [admission](super::admission) to this connection.
    pub fn admit(&self, stage: Stage) -> Admission {
        let (pool, usage) = (&self.pool, self.pool.check());
        let owner = (self.owner(), pool.ranking.lock().is_large(self.owner()));
        let admission = (pool.gate.lock()).admit(usage, stage, owner, &mut self.has_token.lock());
        // A held socket takes memory too. If a newcomer caused that eviction, the next ones would pass for redials.
        if admission != Admission::Close && usage.is_some_and(|usage| usage.excess() > 0) {
            pool.is_wanted.store(true, Relaxed);
        }
        admission
    }

    /// Decides on a [trial](super::trial) for a connection that would be held, and has `waited` for one. If it is
    /// served, the trial has begun.
    pub fn admit_on_trial(&self, waited: Duration) -> Admission {
        let pool = &self.pool;
        let is_retrial = waited.is_zero() && pool.gate.lock().take_retrial(self.owner());
        let usage = pool.usage().filter(|_| !is_retrial);
        let admission = usage.map_or(Admission::Hold, |usage| pool.trials.admit(usage, waited));
        if admission == Admission::Serve {
            *self.trial.lock() = Some(Trial::new(&pool.trials));
        }
        admission
    }

    pub fn is_on_trial(&self) -> bool {
        self.trial.lock().is_some()
    }

    /// Notes a lasting call, and returns whether it must stay unanswered because the connection is on trial.
    pub fn defers_lasting_call(&self) -> bool {
        let mut trial = self.trial.lock();
        if let Some(trial) = &mut *trial {
            trial.has_lasting_call = true;
        }
        trial.is_some()
    }

    /// Reviews the trial, and dismisses the client if that is the verdict. Returns `None` without a trial.
    pub fn review_trial(&self) -> Option<Verdict> {
        let is_busy = self.charged.passing() > 0;
        let verdict = self.trial.lock().as_mut()?.review(is_busy);
        if verdict == Verdict::Dismiss && self.reconnect.set(Limit::Connections).is_ok() {
            let address = Owner::Address(self.address.get().copied());
            self.pool.gate.lock().expect_retrial(address);
        }
        Some(verdict)
    }

    pub fn has_tenant(&self) -> bool {
        self.tenant.get().is_some()
    }

    /// Makes this a connection of the tenant `name`, unless it has one, and ends it if that tenant has too many.
    /// Returns the tenant's share of the turns.
    pub fn assign(&self, name: &str) -> &Group {
        let pool = &self.pool;
        let address = self.owner();
        let tenant = self.tenant.get_or_init(|| pool.tenants.join(name));
        let max = *pool.tenants.connections_max.get().unwrap_or(&u64::MAX);
        let share = self.share(Charged::connections);
        let all = pool.charged.connections().min(max);
        let mut trial = self.trial.lock();
        match self.admit(Stage::Identified { share, all, max }) {
            // A call that was deferred is never answered, so its connection cannot stay.
            Admission::Serve | Admission::Wait => {
                _ = trial.take_if(|trial| !trial.has_lasting_call);
            }
            Admission::Hold if trial.is_some() => {}
            Admission::Close => _ = self.abort.set(Limit::TenantShare),
            Admission::Hold => {
                _ = self.reconnect.set(Limit::TenantShare);
                // A client that has got as far as a call does not back off, so its next connection is held.
                if self.last_call.load(Relaxed) > 0 {
                    pool.gate.lock().expect_redial(address);
                }
            }
        }
        &tenant.turns
    }
}

impl Drop for Account {
    fn drop(&mut self) {
        if *self.has_token.get_mut() && !self.is_leaving() {
            self.pool.gate.lock().return_token();
        }
        if let Some(tenant) = self.tenant.get() {
            self.pool.tenants.leave(tenant);
        }
    }
}

/// Memory that counts toward the pool and toward one connection until this is dropped.
#[derive(Debug)]
pub(crate) struct Charge {
    account: Arc<Account>,
    purpose: Purpose,
    bytes: u64,
    /// What the tenant is charged. That is less if the connection got its tenant only afterwards.
    tenant_bytes: u64,
}

impl Charge {
    pub const fn bytes(&self) -> u64 {
        self.bytes
    }

    pub fn resize(&mut self, bytes: u64) {
        let account = &self.account;
        if bytes == self.bytes {
            return;
        }
        account.charged.change(self.purpose, self.bytes, bytes);
        account.pool.charged.change(self.purpose, self.bytes, bytes);
        if let Some(tenant) = account.tenant.get() {
            let before = std::mem::replace(&mut self.tenant_bytes, bytes);
            tenant.charged.change(self.purpose, before, bytes);
        }
        // A request grows as it arrives, so that is progress too.
        let has_advanced = bytes < self.bytes || self.purpose == Purpose::Request;
        if has_advanced && self.purpose.is_passing() {
            account.reset_stall();
        }
        self.bytes = bytes;
    }

    /// Takes `bytes` more if they fit, and returns whether they did.
    pub fn grow(&mut self, bytes: u64) -> bool {
        self.resize(self.bytes + bytes);
        let fits = self.fits();
        if !fits {
            self.resize(self.bytes - bytes);
        }
        fits
    }

    /// Notes that a request waits for its client. The reclaimer sees that by its charge, which must not be empty.
    pub fn note_waiting(&mut self) {
        self.resize(self.bytes.max(1));
    }

    /// Whether the holder has more than an equal share of such memory.
    pub fn is_above_share(&self) -> bool {
        let share = self.account.share(|charged| charged.of(self.purpose));
        share.exceeds_part_of(self.account.pool.charged.of(self.purpose))
    }

    /// Whether the client may keep this memory. If not, the caller refuses what needs it.
    pub fn fits(&self) -> bool {
        let pool = &self.account.pool;
        let Some(usage) = pool.check() else {
            return true;
        };
        let demand = match self.purpose {
            Purpose::Stream => {
                let (owner, held) = (self.account.owner(), self.account.charged.lasting());
                let ranking = pool.ranking.lock();
                let is_near_top = ranking.is_near_top(owner, held, usage.negligible());
                Demand::Stream { is_near_top }
            }
            Purpose::Call => Demand::Call {
                count: self.account.passing_calls(),
            },
            Purpose::Request | Purpose::Write => Demand::Request { bytes: self.bytes },
            // These are allocated before the node could refuse them.
            Purpose::Connection
            | Purpose::Table
            | Purpose::Queued
            | Purpose::Received
            | Purpose::Frame => return true,
        };
        let is_passing = self.purpose.is_passing();
        let fits = usage.admits(demand, self.account.share(Charged::passing));
        if (is_passing && !fits) || (!is_passing && usage.excess() > 0) {
            pool.is_wanted.store(true, Relaxed);
        }
        fits
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.resize(0);
    }
}
