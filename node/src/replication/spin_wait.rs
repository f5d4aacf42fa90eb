//! Decides when the driver spins instead of sleeping.
//!
//! With one or two commands in flight, the disk or the peer responds within a few hundred
//! microseconds, and a sequential client sends its next command just as quickly. Waking a thread on
//! an idle CPU would take half of such a write's latency, so spinning is cheaper. The driver spins
//! only when responses are usually that fast, and never under load, when the CPUs have other work.

use standby_core::Micros;

use crate::pressure::cpu_limit_millicores;

/// Tracks how long one kind of event usually takes to arrive.
#[derive(Clone, Copy, Debug)]
pub struct SpinWait {
    /// Maximum time to spin.
    limit: Micros,
    /// Moving average of recent wait times.
    average: Micros,
    /// When the current wait began.
    since: Option<Micros>,
}

impl SpinWait {
    /// Spins for at most `limit_us` microseconds.
    pub const fn new(limit_us: u64) -> Self {
        Self {
            limit: Micros(limit_us),
            average: Micros(0),
            since: None,
        }
    }

    /// Like [`SpinWait::new`], but never spins under a quota of less than one CPU. Spinning would
    /// use the quota up, and the kernel would then stop the whole process for the rest of the period.
    pub fn within_quota(limit_us: u64) -> Self {
        let is_low = cpu_limit_millicores().is_some_and(|limit| limit < 1_000);
        Self::new(if is_low { 0 } else { limit_us })
    }

    /// Records whether the event is being waited for at `now`.
    pub fn record(&mut self, waits: bool, now: Micros) {
        match (self.since, waits) {
            (None, true) => self.since = Some(now),
            (Some(since), false) => {
                // Cap each sample at twice the limit, so that one slow sync is soon forgotten.
                let took = now.since(since).0.min(2 * self.limit.0);
                self.average = Micros((self.average.0 * 7 + took) / 8);
                self.since = None;
            }
            (Some(_), true) | (None, false) => {}
        }
    }

    /// The time until which to spin; `None` to sleep.
    pub fn spin_until(&self) -> Option<Micros> {
        let since = self.since?;
        (self.average <= self.limit).then(|| since.plus(self.limit))
    }
}

#[cfg(test)]
mod tests;
