//! Rounds of one load on several systems, with what the servers and the clients spent on them.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::processes::GroupUsage;
use crate::{percentile, rounded};

/// The name of Standby among the systems.
pub const STANDBY: &str = "standby";

/// A load generator's report of one run.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Report {
    pub per_second: f64,
    pub p50_ms: f64,
    pub p99_ms: f64,
}

/// One run on one system. CPU times are per operation, and summed over all servers.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Round {
    #[serde(flatten)]
    pub report: Report,
    user_cpu_us: f64,
    system_cpu_us: f64,
    generator_cpu_us: f64,
    /// Of the busiest server alone. Its inverse bounds the rate with a machine for each server.
    #[serde(default)]
    pub busiest_server_cpu_us: f64,
    busiest_thread: String,
    /// Of one CPU.
    busiest_thread_percent: f64,
    /// Of the servers' CPU time. Its inverse is the number of CPUs that they can use.
    busiest_thread_share: f64,
}

impl Round {
    pub fn new(report: Report, operations: u32, servers: GroupUsage, generator: Duration) -> Self {
        let each_us = |time: Duration| rounded(time.as_secs_f64() * 1e6 / f64::from(operations));
        let (busiest, busiest_thread) = servers.busiest;
        let total = (servers.user + servers.system).max(Duration::from_nanos(1));
        Self {
            report,
            user_cpu_us: each_us(servers.user),
            system_cpu_us: each_us(servers.system),
            busiest_server_cpu_us: each_us(servers.busiest_process),
            generator_cpu_us: each_us(generator),
            busiest_thread,
            busiest_thread_percent: rounded(100.0 * busiest.div_duration_f64(servers.elapsed)),
            busiest_thread_share: rounded(busiest.div_duration_f64(total)),
        }
    }

    pub fn cpu_us(&self) -> f64 {
        self.user_cpu_us + self.system_cpu_us
    }
}

/// The rounds of each system, by its name.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Rounds(pub BTreeMap<String, Vec<Round>>);

impl Rounds {
    pub fn push(&mut self, system: &str, round: Round) {
        self.0.entry(system.to_owned()).or_default().push(round);
    }

    pub fn median(&self, system: &str, of: fn(&Round) -> f64) -> Option<f64> {
        percentile(&self.0.get(system)?.iter().map(of).collect::<Vec<_>>(), 50)
    }

    /// How many times better Standby is than `rival`, by the suffix of the ratio's name. Throughput
    /// has none.
    pub fn ratios(&self, rival: &str) -> BTreeMap<&'static str, f64> {
        let ratio = |cost| {
            Some(rounded(
                self.median(rival, cost)? / self.median(STANDBY, cost)?,
            ))
        };
        let rate = |system| self.median(system, |round| round.report.per_second);
        let ratios = [
            (
                "",
                rate(STANDBY)
                    .zip(rate(rival))
                    .map(|(ours, theirs)| rounded(ours / theirs)),
            ),
            ("-cpu", ratio(Round::cpu_us)),
            ("-busiest", ratio(|round| round.busiest_server_cpu_us)),
            ("-p50", ratio(|round| round.report.p50_ms)),
            ("-p99", ratio(|round| round.report.p99_ms)),
        ];
        ratios
            .into_iter()
            .filter_map(|(suffix, ratio)| Some((suffix, ratio?)))
            // A figure that the load generator does not report is 0 for both.
            .filter(|(_, ratio)| ratio.is_finite())
            .collect()
    }
}

/// Each of `systems` `rounds` times. The order rotates, because a run may find the disk still busy
/// with the one before.
pub fn rotating<T>(systems: &[T], rounds: usize) -> impl Iterator<Item = &T> {
    (0..rounds).flat_map(|round| systems.iter().cycle().skip(round).take(systems.len()))
}

#[cfg(test)]
pub mod tests;
