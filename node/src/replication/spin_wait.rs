//! Decides when the driver spins instead of sleeping.
//!
//! With one or two commands in flight, the disk or the peer responds within a few hundred
//! microseconds, and a sequential client sends its next command just as quickly. Waking a thread on
//! an idle CPU would take half of such a write's latency, so spinning is cheaper. The driver spins
//! only when responses are usually that fast, and never under load, when the CPUs have other work.

use standby_core::Micros;

/// Tracks how long one kind of event usually takes to arrive.
#[derive(Clone, Copy, Debug)]
pub struct Patience {
    /// Maximum time to spin.
    limit: Micros,
    /// Moving average of recent wait times.
    usual: Micros,
    /// When the current wait began.
    since: Option<Micros>,
}

impl Patience {
    /// Spins for at most `limit_us` microseconds.
    pub const fn new(limit_us: u64) -> Self {
        Self {
            limit: Micros(limit_us),
            usual: Micros(0),
            since: None,
        }
    }

    /// Records whether the event is being waited for at `now`.
    pub fn note(&mut self, waits: bool, now: Micros) {
        match (self.since, waits) {
            (None, true) => self.since = Some(now),
            (Some(since), false) => {
                // Cap each sample at twice the limit, so that one slow sync is soon forgotten.
                let took = now.since(since).0.min(2 * self.limit.0);
                self.usual = Micros((self.usual.0 * 7 + took) / 8);
                self.since = None;
            }
            (Some(_), true) | (None, false) => {}
        }
    }

    /// The time until which to spin; `None` to sleep.
    pub fn look_until(&self) -> Option<Micros> {
        let since = self.since?;
        (self.usual <= self.limit).then(|| since.plus(self.limit))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn after(waits_us: &[u64]) -> Patience {
        let mut patience = Patience::new(500);
        let mut now = Micros(0);
        for wait in waits_us {
            patience.note(true, now);
            now = now.plus(Micros(*wait));
            patience.note(false, now);
        }
        patience.note(true, now);
        patience
    }

    #[test]
    fn fast_answers_are_looked_for() {
        assert!(after(&[200; 20]).look_until().is_some());
    }

    #[test]
    fn slow_answers_are_slept_for() {
        assert_eq!(after(&[5_000; 20]).look_until(), None);
    }

    #[test]
    fn one_slow_answer_changes_nothing() {
        let mut waits = vec![200; 20];
        waits.push(50_000);
        assert!(after(&waits).look_until().is_some());
    }

    #[test]
    fn nothing_is_looked_for_that_nobody_waits_for() {
        let mut patience = after(&[200; 20]);
        patience.note(false, Micros(1_000_000));
        assert_eq!(patience.look_until(), None);
    }

    #[test]
    fn what_became_fast_is_looked_for_again() {
        let mut waits = vec![5_000; 20];
        waits.extend([200; 20]);
        assert!(after(&waits).look_until().is_some());
    }
}
