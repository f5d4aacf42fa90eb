//! The results of `bench zone`, as they are printed and saved.

use std::collections::BTreeMap;

use serde::Serialize;

use super::Case;
use crate::control_plane::Outcome;
use crate::percentile;
use standby_e2e::error::{Error, Result};
use standby_e2e::load::default_client::DefaultClient;
use standby_e2e::progress::Progress;
use standby_workload::{Load, Target};

/// The loss of one zone. Times are in milliseconds.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Run {
    pub case: Case,
    pub zone: String,
    #[serde(flatten)]
    pub client: Client,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub api_server: Option<Outcome>,
    #[serde(flatten)]
    pub platform: Option<Platform>,
}

/// What the real client observed.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Client {
    gap_ms: f64,
    /// From the fault to the end of the gap.
    resumed_ms: f64,
    failed_requests: usize,
    lost_writes: usize,
}

impl Client {
    /// Reads the client's keys back from `target`, and evaluates its history since the fault.
    pub async fn finish(client: DefaultClient, target: &Target, fault_us: i64) -> Result<Self> {
        let gap = client.longest_gap(fault_us);
        let gap = gap.ok_or_else(|| Error::Unexpected("no write succeeded".to_owned()))?;
        Ok(Self {
            gap_ms: gap.millis(),
            resumed_ms: millis_between(fault_us, gap.to_us),
            failed_requests: client.failures(fault_us).len(),
            lost_writes: client.finish(target).await?.lost_writes,
        })
    }
}

/// What happened to Kubernetes and the simulated clusters. Times count from the fault.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Platform {
    pub clusters: usize,
    pub lost_leading_operator: bool,
    /// Until the API accepted a write.
    pub api_ms: f64,
    /// The simulated clusters that lost their primary or standby.
    pub interrupted: usize,
    /// Until half of these, and all of them, could write again.
    pub half_resumed_ms: Option<f64>,
    pub all_resumed_ms: Option<f64>,
    /// Until every status showed the new roles.
    pub statuses_ms: f64,
}

pub(super) fn millis_between(from_us: i64, to_us: i64) -> f64 {
    f64::from(i32::try_from((to_us - from_us) / 1_000).unwrap_or(i32::MAX))
}

#[derive(Default, Serialize)]
pub(super) struct Results {
    runs: Vec<Run>,
}

type Figure = fn(&Run) -> Option<f64>;

const FIGURES: [(&str, Figure); 7] = [
    ("slowest request to the hosted API", |run| {
        Some(run.api_server.as_ref()?.slowest_ms)
    }),
    ("all statuses have followed", |run| {
        Some(run.platform.as_ref()?.statuses_ms)
    }),
    ("write gap", |run| Some(run.client.gap_ms)),
    ("the API accepts writes", |run| {
        Some(run.platform.as_ref()?.api_ms)
    }),
    ("from then, the real cluster", |run| {
        Some(run.client.resumed_ms - run.platform.as_ref()?.api_ms)
    }),
    ("from then, half of the simulated", |run| {
        let platform = run.platform.as_ref()?;
        Some(platform.half_resumed_ms? - platform.api_ms)
    }),
    ("from then, all of the simulated", |run| {
        let platform = run.platform.as_ref()?;
        Some(platform.all_resumed_ms? - platform.api_ms)
    }),
];

impl Results {
    /// Adds a run, and prints it.
    pub fn add(&mut self, run: Run, progress: &Progress) -> Result<()> {
        progress.println(&serde_json::to_string(&run)?);
        self.runs.push(run);
        Ok(())
    }

    pub fn lost_writes(&self) -> usize {
        self.runs.iter().map(|run| run.client.lost_writes).sum()
    }

    /// The median and the maximum of each figure, for each case and number of clusters.
    pub fn summary(&self) -> Vec<String> {
        let mut groups: BTreeMap<_, Vec<&Run>> = BTreeMap::new();
        for run in &self.runs {
            let clusters = run
                .platform
                .as_ref()
                .map_or(0, |platform| platform.clusters);
            groups.entry((run.case, clusters)).or_default().push(run);
        }
        let mut lines = Vec::new();
        for ((case, clusters), runs) in groups {
            let failed: usize = runs.iter().map(|run| run.client.failed_requests).sum();
            lines.push(format!(
                "{case:?}, {clusters} simulated clusters: {} runs, {failed} failed requests",
                runs.len()
            ));
            for (name, figure) in FIGURES {
                let times: Vec<f64> = runs.iter().filter_map(|run| figure(run)).collect();
                if let Some((median, worst)) = percentile(&times, 50).zip(percentile(&times, 100)) {
                    lines.push(format!(
                        "  {name:<34} median {median:>6.0} ms  worst {worst:>6.0} ms"
                    ));
                }
            }
        }
        lines
    }
}
