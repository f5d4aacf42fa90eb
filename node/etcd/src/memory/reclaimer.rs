//! The task that carries out the choice of [victims](super::victims). It sleeps without pressure.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use parking_lot::Mutex;
use standby_interface::Limit;

use super::Memory;
use super::account::Account;
use super::admission::Gate;
use super::charged::{MEMORY_TABLE_ENTRY_BYTES, Purpose, TABLE_ENTRIES_MIN};
use super::ranking::{Holder, Ranking};
use super::victims::{self, Reaction};

/// Interval between passes. It bounds their cost, and the rate at which new connections replace old ones.
const RECLAIM_INTERVAL: Duration = Duration::from_millis(100);

/// The accounts of the client connections, oldest first. The node's own calls are not among them.
pub(super) type Accounts = Mutex<BTreeMap<u64, Arc<Account>>>;

/// Makes a connection subject to the reclaimer until this is dropped.
#[derive(Debug)]
pub(crate) struct Reclaimable {
    memory: Memory,
    number: u64,
}

impl Drop for Reclaimable {
    fn drop(&mut self) {
        self.memory.used.accounts.lock().remove(&self.number);
    }
}

impl Memory {
    pub(crate) fn make_reclaimable(&self, account: &Arc<Account>) -> Reclaimable {
        let mut accounts = self.used.accounts.lock();
        let number = accounts.last_key_value().map_or(0, |(last, _)| last + 1);
        accounts.insert(number, Arc::clone(account));
        Reclaimable {
            memory: self.clone(),
            number,
        }
    }

    /// Takes memory back from connections whenever the node is under pressure. It never returns.
    pub(crate) async fn run_reclaimer(self) {
        loop {
            self.used.pool.under_pressure.notified().await;
            self.reclaim();
            tokio::time::sleep(RECLAIM_INTERVAL).await;
        }
    }

    fn reclaim(&self) {
        let pool = &self.used.pool;
        let is_wanted = pool.is_wanted.swap(false, Relaxed);
        let accounts: Vec<_> = self.used.accounts.lock().values().cloned().collect();
        let holders: Vec<_> = accounts.iter().map(|account| observe(account)).collect();
        // Under pressure, this also schedules the next pass.
        let Some(usage) = pool.check() else {
            *pool.gate.lock() = Gate::default();
            return;
        };
        pool.gate.lock().count_pass();
        let ranking = Ranking::of(&holders);
        let reactions = victims::choose(usage, is_wanted, &holders, &ranking);
        *pool.ranking.lock() = ranking;
        for (account, reaction) in accounts.iter().zip(reactions) {
            if reaction == Some(Reaction::Reconnect(Limit::LargestHolder)) {
                pool.gate.lock().expect_redial(account.owner());
            }
            match reaction {
                Some(Reaction::Reconnect(limit)) => _ = account.reconnect.set(limit),
                Some(Reaction::Abort) => _ = account.abort.set(Limit::LargestHolder),
                None => {}
            }
        }
    }
}

/// Describes `account`, and counts one pass for it. Time is counted in passes, so that a pause of the
/// whole node makes no client look stalled.
fn observe(account: &Account) -> Holder {
    let calls = account.calls.load(Relaxed);
    let entries_in_use = calls.saturating_sub(TABLE_ENTRIES_MIN) * MEMORY_TABLE_ENTRY_BYTES;
    let has = |purpose| account.charged.of(purpose) > 0;
    // A call waits for its client only while its request is incomplete or a frame is unwritten. Closing a
    // connection with an admitted write would free little, and leave the write's outcome in doubt.
    let awaits_client = has(Purpose::Request) || has(Purpose::Frame);
    if !awaits_client || has(Purpose::Write) {
        account.reset_stall();
    }
    Holder {
        owner: account.owner(),
        lasting: account.charged.lasting(),
        passing: account.charged.passing(),
        passing_calls: account.passing_calls(),
        spare: account
            .charged
            .of(Purpose::Table)
            .saturating_sub(entries_in_use),
        last_call: account.last_call.load(Relaxed),
        has_calls: calls > 0,
        has_watches: account.watch_streams.load(Relaxed) > 0,
        stalled_for: RECLAIM_INTERVAL * account.stalled_passes.fetch_add(1, Relaxed),
        leaving_for: account
            .is_leaving()
            .then(|| RECLAIM_INTERVAL * account.leaving_passes.fetch_add(1, Relaxed)),
    }
}

#[cfg(test)]
mod tests;
