//! Loads and commits per second of raw clients, in alternating rounds on two synced nodes and on
//! `runzeo`.

use std::ops::Range;
use std::time::{Duration, Instant};

use serde::Serialize;
use standby_zeo_transfer::Client;
use tokio::task::JoinSet;

use super::load::{Committer, Database, SMALL_RECORD_BYTES, loaded, request_load};
use super::servers::{self, ServerProcess};
use super::{Setup, failed, rounded};
use crate::bench::percentile;
use crate::error::Result;

/// The number of objects that loads choose from. Both servers have them in memory.
const OBJECTS: u64 = 20_000;
const LOAD_CLIENTS: usize = 8;

/// What the clients do.
#[derive(Clone, Copy)]
pub enum Mix {
    /// Eight clients load random objects, each with this many requests in flight.
    Loads { in_flight: usize },
    /// Each client updates one object of its own.
    Commits { clients: usize },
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
    let (standby, runzeo) = (median(&standby_rounds), median(&runzeo_rounds));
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
        let tree = database.fill(setup.scaled(OBJECTS), SMALL_RECORD_BYTES, 1);
        let oids = tree.await?.oids;
        // An unmeasured round warms the caches.
        round(database, &oids, mix, setup.round() / 2).await?;
        sides.push((database, oids));
    }
    compare(setup.options.rounds, async |side| {
        let (database, oids) = &sides[side];
        round(database, oids, mix, setup.round()).await
    })
    .await
}

/// Runs the clients for `duration`, and returns their operations per second.
async fn round(
    database: &Database,
    oids: &Range<u64>,
    mix: Mix,
    duration: Duration,
) -> Result<f64> {
    let mut clients = JoinSet::new();
    let began;
    match mix {
        Mix::Loads { in_flight } => {
            let mut connections = Vec::new();
            for _ in 0..LOAD_CLIENTS {
                connections.push(database.connect().await?);
            }
            began = Instant::now();
            for connection in connections {
                let objects = (oids.clone(), SMALL_RECORD_BYTES);
                clients.spawn(load_until(connection, objects, in_flight, began + duration));
            }
        }
        Mix::Commits { clients: count } => {
            let mut committers = Vec::new();
            for _ in 0..count {
                committers.push(Committer::open(database).await?);
            }
            began = Instant::now();
            for committer in committers {
                clients.spawn(commit_until(committer, began + duration));
            }
        }
    }
    let mut operations = 0;
    while let Some(done) = clients.join_next().await {
        operations += done.map_err(failed("run a client"))??;
    }
    Ok(operations as f64 / began.elapsed().as_secs_f64())
}

/// Loads random objects of the given size until `end`, and returns how many.
pub async fn load_until(
    mut client: Client,
    (oids, record_bytes): (Range<u64>, usize),
    in_flight: usize,
    end: Instant,
) -> Result<usize> {
    let mut loads = 0;
    let mut requests = Vec::new();
    while Instant::now() < end {
        for _ in 0..in_flight {
            requests.push(request_load(&mut client, rand::random_range(oids.clone())));
        }
        for request in requests.drain(..) {
            loaded(&mut client, request, record_bytes).await?;
        }
        loads += in_flight;
    }
    Ok(loads)
}

async fn commit_until(mut committer: Committer, end: Instant) -> Result<usize> {
    let mut commits = 0;
    while Instant::now() < end {
        committer.commit().await?;
        commits += 1;
    }
    Ok(commits)
}
