//! Finds out from successive readings whether the process lacks CPU.
//!
//! It is *throttled* while its cgroup's quota runs out. It is *starved* while it gets little CPU and
//! waits for more, behind other processes or a limit that it cannot see. A process that is merely
//! busy also has waiting threads, but they wait for each other, so the process gets a lot of CPU.

use std::collections::VecDeque;
use std::time::Duration;

use standby_control::v1;

use super::counters::CpuCounters;
use super::window::{Lasted, micros, push};
use crate::limits::PRESSURE_WINDOW;

/// The share of the time, in thousandths, from which throttling or waiting counts.
const DELAYED_MIN: u64 = 500;
/// A starved process waits at least this many times as long as it runs.
const STARVED_FACTOR: u64 = 4;
/// A process that gets this many millicores is not starved.
const STARVED_BELOW: u64 = 500;
/// Starvation is over once this many readings of the window are without it. It must end before the hosts'
/// busy readings leave the window, or the operator would take a past rush on all hosts for a fault of this
/// one. The margin allows for nodes that read and report at different moments.
const STARVED_ENDS_AFTER: usize = PRESSURE_WINDOW - 3;

#[derive(Debug, Default)]
pub(super) struct CpuMeter {
    last: Option<CpuCounters>,
    host_idle: VecDeque<u64>,
    used: VecDeque<u64>,
    throttled: Lasted,
    starved: Lasted,
    was_starved: VecDeque<bool>,
}

impl CpuMeter {
    /// Takes a reading that was made `elapsed` after the last. The first gives no result.
    pub fn record(&mut self, now: CpuCounters, elapsed: Duration) -> Option<v1::CpuPressure> {
        let before = self.last.replace(now)?;
        let now = self.last.as_ref()?;
        // Rates are in thousandths of the elapsed time, which for CPU time is millicores.
        let rate = |us: u64| us.saturating_mul(1_000) / micros(elapsed).max(1);
        let mut running_us = 0;
        let mut waiting_us = 0;
        for (id, times) in &now.threads {
            let earlier = before.threads.get(id).copied().unwrap_or_default();
            running_us += times.running_us.saturating_sub(earlier.running_us);
            waiting_us += times.waiting_us.saturating_sub(earlier.waiting_us);
        }
        let used = rate(running_us);
        let waiting = rate(waiting_us);
        let exhausted = now.quota.zip(before.quota).map_or(0, |(now, before)| {
            rate(now.exhausted_us.saturating_sub(before.exhausted_us))
        });
        self.throttled.record(exhausted >= DELAYED_MIN, elapsed);
        let is_starved = used < STARVED_BELOW && waiting >= DELAYED_MIN.max(STARVED_FACTOR * used);
        self.starved.record(is_starved, elapsed);
        push(&mut self.was_starved, is_starved);
        let calm_readings = self.was_starved.iter().filter(|starved| !**starved);
        if !is_starved && calm_readings.count() >= STARVED_ENDS_AFTER {
            self.starved = Lasted::default();
        }
        push(&mut self.used, used);
        let idle_us = now.host_idle_us.saturating_sub(before.host_idle_us);
        push(&mut self.host_idle, rate(idle_us));
        Some(v1::CpuPressure {
            limit: now.quota.map_or(0, |quota| quota.millicores),
            used: self.used.iter().sum::<u64>() / self.used.len() as u64,
            host_idle: self.host_idle.iter().copied().min().unwrap_or(0),
            throttled_for_us: self.throttled.micros(),
            starved_for_us: self.starved.micros(),
        })
    }
}
