//! Derives the time to recover from a series of put rates.

use std::fmt;

use serde::Serialize;

/// The length of the series before the fault, and of its end that is compared with that.
pub const BASELINE_SECONDS: u32 = 10;
/// The share of the baseline rate that counts as recovered.
const RECOVERED: f64 = 0.8;
/// A second with less than this share of the baseline rate counts as slow. The noise of a shared
/// machine rarely goes that low.
const SLOW: f64 = 0.5;
/// A single second on a shared machine is too noisy to count as a relapse.
const WINDOW_SECONDS: usize = 5;

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Recovery {
    name: &'static str,
    /// The start of the first recovered second after which every window is recovered too.
    recovered_ms: Option<usize>,
    /// The number of slow seconds during the fault. A late dip adds only its own length.
    pub slow_seconds: usize,
    /// The final rate over the baseline.
    ratio: f64,
    baseline: f64,
    /// Switchovers and failovers; not counted for etcd.
    pub primary_changes: Option<usize>,
    pub puts_per_second: Vec<u32>,
}

impl Recovery {
    /// `rates` must have at least [`BASELINE_SECONDS`] on each side of the fault.
    pub fn of(name: &'static str, rates: Vec<u32>) -> Self {
        let (before, after) = rates.split_at(BASELINE_SECONDS as usize);
        let baseline = mean(before);
        let is_recovered = |rates: &[u32]| mean(rates) >= RECOVERED * baseline;
        let first = (0..=after.len() - WINDOW_SECONDS).find(|&second| {
            is_recovered(&after[second..=second])
                && after[second..].windows(WINDOW_SECONDS).all(is_recovered)
        });
        Self {
            name,
            recovered_ms: first.map(|second| second * 1_000),
            slow_seconds: after
                .iter()
                .filter(|rate| f64::from(**rate) < SLOW * baseline)
                .count(),
            ratio: mean(&after[after.len() - before.len()..]) / baseline,
            baseline,
            primary_changes: None,
            puts_per_second: rates,
        }
    }
}

fn mean(rates: &[u32]) -> f64 {
    f64::from(rates.iter().sum::<u32>()) / rates.iter().map(|_| 1.0).sum::<f64>()
}

impl fmt::Display for Recovery {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            name,
            baseline,
            ratio,
            slow_seconds,
            ..
        } = self;
        write!(
            f,
            "{name:<28} {baseline:>5.0} puts/s, finally {ratio:.2} of that; slow for {slow_seconds} s; "
        )?;
        if let Some(changes) = self.primary_changes {
            write!(f, "changes of primary: {changes}; ")?;
        }
        match self.recovered_ms {
            Some(millis) => write!(f, "recovered after {millis} ms"),
            None => f.write_str("not recovered"),
        }
    }
}

#[cfg(test)]
mod tests;
