//! Loads and commits per second of raw clients, in alternating rounds on two synced nodes and on
//! `runzeo`.
//!
//! The loads use `Z5` and 20,000 cached records of 1 KB, so they show what the server can do, not how
//! much faster an application gets. The commit lock bounds the rate of commits, because each holds it
//! for one client round trip.

use std::ops::Range;
use std::time::Duration;

use serde::Serialize;
use standby_zeo_load::SMALL_RECORD_BYTES;

use super::load::Database;
use super::servers::{self, ServerProcess};
use super::{Setup, rounded};
use crate::percentile;
use standby_e2e::error::Result;

/// The number of objects that loads choose from. Both servers have them in memory.
const OBJECTS: u64 = 20_000;
const LOAD_CLIENTS: usize = 8;

/// What the clients do.
#[derive(Clone, Copy)]
pub enum Mix {
    /// Eight clients load random objects, each with this many requests in flight.
    Loads { in_flight: usize },
    /// Each client updates one object of its own.
    Commits { clients: u64 },
}

/// Operations per second on both servers.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Comparison {
    /// Standby's median divided by that of `runzeo`.
    ratio: f64,
    standby_per_second: f64,
    runzeo_per_second: f64,
    standby_rounds: Vec<f64>,
    runzeo_rounds: Vec<f64>,
}

/// Calls `round` with 0 for Standby and with 1 for `runzeo`, and compares the rates it returns.
pub async fn compare(
    rounds: u32,
    mut round: impl AsyncFnMut(usize) -> Result<f64>,
) -> Result<Comparison> {
    let mut rates = [Vec::new(), Vec::new()];
    for number in 0..rounds {
        // Alternate the order: the second run finds the disk busy with the first one's data.
        for side in if number % 2 == 0 { [0, 1] } else { [1, 0] } {
            rates[side].push(rounded(round(side).await?));
        }
    }
    let [standby_rounds, runzeo_rounds] = rates;
    let median = |rates: &[f64]| percentile(rates, 50).unwrap_or_default();
    let standby = median(&standby_rounds);
    let runzeo = median(&runzeo_rounds);
    Ok(Comparison {
        ratio: rounded(standby / runzeo),
        standby_per_second: standby,
        runzeo_per_second: runzeo,
        standby_rounds,
        runzeo_rounds,
    })
}

pub async fn measure(setup: &Setup<'_>, mix: Mix) -> Result<Comparison> {
    let (_cluster, standby) = servers::pair(setup, &[]).await?;
    let stock = ServerProcess::stock(&setup.directory).await?;
    let mut sides = Vec::new();
    for database in [&standby, &stock.database] {
        let objects = setup.scaled(OBJECTS);
        let oids = database
            .fill(&setup.generator, objects, SMALL_RECORD_BYTES, 1)
            .await?;
        // An unmeasured round warms the caches.
        round(setup, database, &oids, mix, setup.round() / 2).await?;
        sides.push((database, oids));
    }
    compare(setup.options.rounds, async |side| {
        let (database, oids) = &sides[side];
        round(setup, database, oids, mix, setup.round()).await
    })
    .await
}

/// Runs the clients for `duration`, and returns their operations per second.
async fn round(
    setup: &Setup<'_>,
    database: &Database,
    oids: &Range<u64>,
    mix: Mix,
    duration: Duration,
) -> Result<f64> {
    let seconds = duration.as_secs_f64();
    let (oids, load) = match mix {
        Mix::Loads { in_flight } => (
            oids.clone(),
            format!("loads {SMALL_RECORD_BYTES} {LOAD_CLIENTS} {in_flight} {seconds}"),
        ),
        Mix::Commits { clients } => (database.allocate(clients), format!("commits {seconds}")),
    };
    database.generate(&setup.generator, &oids, &load).await
}
