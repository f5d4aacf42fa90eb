//! The results of `bench failover`, as they are printed and saved.

use std::collections::BTreeMap;

use serde::Serialize;

use crate::Case;
use standby_e2e::failover::Measurement;
use standby_workload::Verdict;

/// What a client that was started for one fault observed.
#[derive(Clone, Copy, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Requests {
    /// Requests that returned an error after the fault.
    #[serde(rename = "failedRequests")]
    pub failed: usize,
    pub acknowledged_writes: usize,
    pub lost_writes: usize,
}

impl Requests {
    pub fn new(failed: usize, verdict: &Verdict) -> Self {
        Self {
            failed,
            acknowledged_writes: verdict.acknowledged_writes,
            lost_writes: verdict.lost_writes,
        }
    }
}

#[derive(Serialize)]
struct Run {
    #[serde(flatten)]
    measurement: Measurement,
    #[serde(flatten)]
    requests: Option<Requests>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Summary {
    #[serde(flatten)]
    times: Case,
    /// The sum over all runs.
    #[serde(skip_serializing_if = "Option::is_none")]
    failed_requests: Option<usize>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Results {
    cases: Vec<Summary>,
    /// Every run in order, for breaking down a long gap.
    runs: Vec<Run>,
    /// That of the tuned client. `None` if it did not run, or the benchmark was aborted.
    pub verdict: Option<Verdict>,
    /// The request deadline of the Go client.
    deadline_ms: u64,
}

impl Results {
    pub fn new(deadline_ms: u64) -> Self {
        Self {
            cases: Vec::new(),
            runs: Vec::new(),
            verdict: None,
            deadline_ms,
        }
    }

    /// Adds a run. `requests` is `None` for the tuned client, which is checked once, at the end.
    pub fn add(&mut self, measurement: Measurement, requests: Option<Requests>) {
        self.runs.push(Run {
            measurement,
            requests,
        });
    }

    /// Computes the percentiles of each case's gap. The steps do not depend on the client, so only
    /// the tuned client's cases list them.
    pub fn summarize(&mut self) {
        let mut times: BTreeMap<String, Vec<f64>> = BTreeMap::new();
        let mut failed: BTreeMap<String, usize> = BTreeMap::new();
        for run in &self.runs {
            let name = |what: &str| format!("{}/{what}", run.measurement.fault);
            let mut note = |what, time_ms| times.entry(name(what)).or_default().push(time_ms);
            note("gap", run.measurement.gap_ms);
            if let Some(requests) = run.requests {
                *failed.entry(name("gap")).or_default() += requests.failed;
                continue;
            }
            for (step, after_ms) in &run.measurement.steps {
                let after_ms = i32::try_from(*after_ms).unwrap_or(0);
                note(step.trim_end_matches("Ms"), f64::from(after_ms));
            }
        }
        let summarize = |(name, times_ms): (&String, &Vec<f64>)| {
            Some(Summary {
                times: Case::of(name, times_ms)?,
                failed_requests: failed.get(name).copied(),
            })
        };
        self.cases = times.iter().filter_map(summarize).collect();
    }

    /// The summary for the terminal.
    pub fn lines(&self) -> impl Iterator<Item = String> {
        self.cases.iter().map(|summary| {
            let Case { name, runs, .. } = &summary.times;
            let failed = summary.failed_requests;
            let failed = failed.map(|count| format!("  {count:>4} failed requests"));
            format!(
                "{name:<40} {runs:>3} runs  p50 {:>7.0} ms  p99 {:>7.0} ms{}",
                summary.times.p50_ms,
                summary.times.p99_ms,
                failed.unwrap_or_default()
            )
        })
    }

    /// Descriptions of every loss or inconsistency.
    pub fn problems(&self) -> Vec<String> {
        let losses = self.runs.iter().filter_map(|run| {
            let lost = run.requests?.lost_writes;
            (lost > 0).then(|| format!("{} lost {lost} writes", run.measurement.fault))
        });
        let unclean = self.verdict.iter().filter(|verdict| !verdict.is_clean());
        losses
            .chain(unclean.map(|verdict| format!("{verdict:?}")))
            .collect()
    }
}
