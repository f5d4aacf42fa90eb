//! The second half of `bench detection`: degraded conditions that must not cause a failover with
//! the default settings.

use std::fmt;
use std::time::{Duration, Instant};

use serde::Serialize;

use crate::cluster::Cluster;
use crate::error::{Result, ensure};
use crate::faults;
use crate::harm::Harm;
use crate::product::{NODE_CONTAINER, Product};
use crate::workload::{Load, Plan, Workload, now_us};

/// The duration of each pause of the primary's process.
const PAUSE: Duration = Duration::from_millis(500);
/// The time between two pauses.
const PAUSE_INTERVAL: Duration = Duration::from_secs(3);
/// The CPU limit of a starved primary in millicores, which is less than the load needs.
const STARVED_THOUSANDTHS: u64 = 50;
/// Each writer's delay between puts, so that an hour of keys fits on the volume.
const WRITER_PAUSE_MS: u64 = 10;
/// Writes to acknowledge before and after the run, so that every gap has two ends.
const WRITES_AROUND: usize = 200;

/// A combination of degraded conditions on the primary.
pub(super) struct Hardship {
    pub name: &'static str,
    jitter: bool,
    starved: bool,
    pauses: bool,
}

pub(super) const COUNT: u32 = 4;
pub(super) const ALL: [Hardship; COUNT as usize] = [
    Hardship {
        name: "all three at once",
        jitter: true,
        starved: true,
        pauses: true,
    },
    Hardship {
        name: "300 ms of jitter",
        jitter: true,
        starved: false,
        pauses: false,
    },
    Hardship {
        name: "5 % of a processor",
        jitter: false,
        starved: true,
        pauses: false,
    },
    Hardship {
        name: "pauses of 500 ms",
        jitter: false,
        starved: false,
        pauses: true,
    },
];

/// The result of one run.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Borne {
    name: &'static str,
    minutes: f64,
    pub failovers: usize,
    /// Includes views that only replaced the standby.
    new_views: i64,
    acknowledged: usize,
    longest_gap_ms: f64,
}

impl fmt::Display for Borne {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{:<32} {:>5.1} min  {} failovers  {} new views  {} writes  longest gap {:.0} ms",
            self.name,
            self.minutes,
            self.failovers,
            self.new_views,
            self.acknowledged,
            self.longest_gap_ms
        )
    }
}

impl Hardship {
    /// Applies the conditions for `lasts` to a new cluster, whose failure detectors have not
    /// adapted to them yet.
    pub async fn bear(&self, cluster: &Cluster, lasts: Duration) -> Result<Borne> {
        let namespace = cluster.api.namespace("bench-hardship").await?;
        let product = Product::create(cluster, &namespace.name, "db").await?;
        let outcome = Box::pin(self.under_load(&product, lasts)).await;
        namespace.remove().await?;
        outcome
    }

    async fn under_load(&self, product: &Product<'_>, lasts: Duration) -> Result<Borne> {
        let mut plan = Plan::new(product.target().await?, "bear");
        plan.pause_ms = WRITER_PAUSE_MS;
        plan.patient = true;
        let load = Workload::start(plan).await?;
        load.more(WRITES_AROUND).await?;
        let epoch = product.status().await?.epoch.unwrap_or(0);
        let (at_us, before) = (now_us(), load.acknowledged());
        let lasted = self.inflict(product, lasts).await?;
        let acknowledged = load.acknowledged() - before;
        load.more(WRITES_AROUND).await?;
        let longest = load.longest_gap(at_us);
        let (_, verdict) = load.finish().await?;
        ensure(verdict.is_clean(), || format!("{:?}", verdict.examples))?;
        let status = product.status().await?;
        let failovers = status.failovers.iter().filter(|one| one.epoch > epoch);
        Ok(Borne {
            name: self.name,
            minutes: lasted.as_secs_f64() / 60.0,
            failovers: failovers.count(),
            new_views: status.epoch.unwrap_or(0) - epoch,
            acknowledged,
            longest_gap_ms: longest.map_or(0.0, |gap| gap.millis()),
        })
    }

    async fn inflict(&self, product: &Product<'_>, lasts: Duration) -> Result<Duration> {
        let (cluster, primary) = (product.cluster, product.primary().await?);
        let mut lasting = Vec::new();
        if self.jitter {
            lasting.extend(Harm::Jitter.strike(product).await?);
        }
        if self.starved {
            let starved = faults::starve(cluster, &primary, NODE_CONTAINER, STARVED_THOUSANDTHS)?;
            lasting.push(starved);
        }
        let begun = Instant::now();
        while begun.elapsed() < lasts {
            if self.pauses {
                let stopped = faults::stop_container(cluster, &primary, NODE_CONTAINER)?;
                tokio::time::sleep(PAUSE).await;
                stopped.undo();
            }
            tokio::time::sleep(PAUSE_INTERVAL).await;
        }
        Ok(begun.elapsed())
    }
}
