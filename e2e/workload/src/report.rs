//! The JSON output of both demos.

use serde::Serialize;

use crate::Verdict;
use crate::measurement::Measurement;

/// The result with the etcd interface.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct EtcdReport {
    failovers: Vec<Measurement>,
    acknowledged_writes: usize,
    lost_writes: usize,
    watch_events_missed: usize,
    watch_events_doubled: usize,
    watch_events_untrue: usize,
    writes_in_doubt: usize,
    watch_reopened: u64,
    failed_requests: usize,
}

impl EtcdReport {
    /// Summarizes a checked history.
    pub fn new(failovers: Vec<Measurement>, verdict: &Verdict, failed_requests: usize) -> Self {
        Self {
            failovers,
            acknowledged_writes: verdict.acknowledged_writes,
            lost_writes: verdict.lost_writes,
            watch_events_missed: verdict.watch_events_missed,
            watch_events_doubled: verdict.watch_events_doubled,
            watch_events_untrue: verdict.watch_events_untrue,
            writes_in_doubt: verdict.writes_in_doubt,
            watch_reopened: verdict.watch_reopened,
            failed_requests,
        }
    }
}

/// The result with the ZEO interface.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct ZeoReport {
    /// The failovers, in order.
    pub failovers: Vec<Measurement>,
    /// Acknowledged commits.
    pub acknowledged_writes: usize,
    /// Acknowledged commits that are missing or changed.
    pub lost_writes: usize,
    /// Commits whose outcome the client never learned.
    pub writes_in_doubt: usize,
    /// Checked reads.
    pub reads: usize,
    /// Reads that missed an earlier commit.
    pub stale_reads: usize,
    /// Violations of any kind.
    pub violations: usize,
}
