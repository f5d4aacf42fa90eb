//! The second half of `bench detection`: degraded conditions that must not cause a failover with
//! the default settings.

use std::fmt;
use std::time::{Duration, Instant};

use serde::Serialize;

use standby_api::reasons::Fault;
use standby_e2e::cluster::Cluster;
use standby_e2e::database::{Database, NODE_CONTAINER};
use standby_e2e::error::{Result, ensure};
use standby_e2e::faults;
use standby_e2e::faults::catalog::FaultKind;
use standby_workload::{Load, Plan, Workload, now_us};

/// The duration of each pause of the primary's process.
const PAUSE: Duration = Duration::from_millis(500);
/// The time between two pauses.
const PAUSE_INTERVAL: Duration = Duration::from_secs(3);
/// The CPU limit of a starved primary in millicores, which is less than the load needs.
const STARVED_MILLICORES: u64 = 50;
/// Each writer's delay between puts, so that an hour of keys fits on the volume.
const WRITER_PAUSE_MS: u64 = 10;
/// Writes to acknowledge before and after the run, so that every gap has two ends.
const WRITES_AROUND: usize = 200;

/// A combination of degraded conditions on the primary.
pub(super) struct DegradedConditions {
    /// Identifies the run in the JSON output.
    pub name: &'static str,
    jitter: bool,
    starved: bool,
    pauses: bool,
}

pub(super) const COUNT: u32 = 4;
pub(super) const ALL: [DegradedConditions; COUNT as usize] = [
    DegradedConditions {
        name: "all three at once",
        jitter: true,
        starved: true,
        pauses: true,
    },
    DegradedConditions {
        name: "300 ms of jitter",
        jitter: true,
        starved: false,
        pauses: false,
    },
    DegradedConditions {
        name: "5 % of a processor",
        jitter: false,
        starved: true,
        pauses: false,
    },
    DegradedConditions {
        name: "pauses of 500 ms",
        jitter: false,
        starved: false,
        pauses: true,
    },
];

/// The result of one run.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Outcome {
    name: &'static str,
    minutes: f64,
    pub failovers: usize,
    /// Planned moves of the primary, away from a slow node.
    switchovers: usize,
    /// Includes views that only replaced the standby.
    new_views: i64,
    acknowledged: usize,
    longest_gap_ms: f64,
}

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{:<32} {:>5.1} min  {} failovers  {} switchovers  {} new views  {} writes  longest gap {:.0} ms",
            self.name,
            self.minutes,
            self.failovers,
            self.switchovers,
            self.new_views,
            self.acknowledged,
            self.longest_gap_ms
        )
    }
}

impl DegradedConditions {
    /// Applies the conditions for `duration` to a new cluster, whose failure detectors have not
    /// adapted to them yet.
    pub async fn run(&self, cluster: &Cluster, duration: Duration) -> Result<Outcome> {
        let namespace = cluster.api.namespace("bench-degraded").await?;
        let db = Database::create(cluster, &namespace.name, "db").await?;
        let outcome = Box::pin(self.under_load(&db, duration)).await;
        namespace.remove().await?;
        outcome
    }

    async fn under_load(&self, db: &Database<'_>, duration: Duration) -> Result<Outcome> {
        let mut plan = Plan::new(db.target().await?, "load");
        plan.pause_ms = WRITER_PAUSE_MS;
        plan.long_timeouts = true;
        let load = Workload::start(plan).await?;
        load.wait_for_acks(WRITES_AROUND).await?;
        let epoch = db.status().await?.epoch.unwrap_or(0);
        let at_us = now_us();
        let before = load.acknowledged();
        let elapsed = self.apply(db, duration).await?;
        let acknowledged = load.acknowledged() - before;
        load.wait_for_acks(WRITES_AROUND).await?;
        let longest = load.longest_gap(at_us);
        let (_, verdict) = load.finish().await?;
        ensure(verdict.is_clean(), || format!("{:?}", verdict.examples))?;
        let status = db.status().await?;
        let moves = status.failovers.iter().filter(|one| one.epoch > epoch);
        let (switchovers, failovers): (Vec<_>, Vec<_>) =
            moves.partition(|one| one.fault == Fault::Switchover.as_str());
        Ok(Outcome {
            name: self.name,
            minutes: elapsed.as_secs_f64() / 60.0,
            failovers: failovers.len(),
            switchovers: switchovers.len(),
            new_views: status.epoch.unwrap_or(0) - epoch,
            acknowledged,
            longest_gap_ms: longest.map_or(0.0, |gap| gap.millis()),
        })
    }

    async fn apply(&self, db: &Database<'_>, duration: Duration) -> Result<Duration> {
        let cluster = db.cluster;
        let primary = db.primary().await?;
        let mut guards = Vec::new();
        if self.jitter {
            guards.extend(FaultKind::Jitter.inject(db).await?);
        }
        if self.starved {
            let starved = faults::starve(cluster, &primary, NODE_CONTAINER, STARVED_MILLICORES)?;
            guards.push(starved);
        }
        let started = Instant::now();
        while started.elapsed() < duration {
            if self.pauses {
                let stopped = faults::stop_container(cluster, &primary, NODE_CONTAINER)?;
                tokio::time::sleep(PAUSE).await;
                stopped.undo();
            }
            tokio::time::sleep(PAUSE_INTERVAL).await;
        }
        Ok(started.elapsed())
    }
}
