//! Stock Python clients, 1 ms away, write to one catalog of BTrees, on two synced nodes and on `runzeo`.
//!
//! The part `catalog` has four Python clients add documents to 40 `BTrees`, while a fifth makes
//! unrelated commits. `catalog-rebuild` commits one transaction with 11,000 conflicts, while an editor
//! changes 30 of those sets again. A proxy adds 1 ms to each round trip. The ratios with the suffix
//! `-other` compare the times of the unrelated or the editor's commits.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::servers::{self, ServerProcess};
use super::throughput::{Comparison, compare};
use super::{Setup, rounded};
use crate::groups::proxy::DelayingProxy;
use crate::percentile;
use standby_e2e::command;
use standby_e2e::error::Result;

const ROUND_TRIP: Duration = Duration::from_millis(1);
/// A round is this much longer than others, so that the buckets have time to split.
const ROUND_FACTOR: u32 = 3;
const REBUILT_SETS: u64 = 11_000;
/// The time that a round may take beyond its duration, for its setup and checks and for a catalog
/// rebuild that the client has to merge.
const SCRIPT_TIMEOUT: Duration = Duration::from_mins(10);

/// A load of `catalog.py`.
#[derive(Clone, Copy)]
pub enum Load {
    /// The rate counts the commits of four writers.
    Index,
    /// The rate counts the conflicts of one transaction.
    Rebuild,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Figures {
    #[serde(flatten)]
    rate: Comparison,
    /// `-other` is how many times longer the other client's commits take on `runzeo`.
    ratios: BTreeMap<&'static str, f64>,
    standby_other_ms: f64,
    runzeo_other_ms: f64,
    /// Commits that raised `ConflictError`, in all rounds.
    standby_failures: u64,
    runzeo_failures: u64,
}

/// The output of `catalog.py`.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Round {
    per_second: f64,
    failures: u64,
    /// The mean time of the other client's commits.
    other_ms: f64,
}

pub async fn measure(setup: &Setup<'_>, load: Load) -> Result<Figures> {
    let (_cluster, standby) = servers::pair(setup, &[]).await?;
    let stock = ServerProcess::stock(&setup.directory).await?;
    let links = [
        DelayingProxy::start(standby.address.clone(), ROUND_TRIP / 2).await?,
        DelayingProxy::start(stock.database.address.clone(), ROUND_TRIP / 2).await?,
    ];
    let duration = setup.round() * ROUND_FACTOR;
    let (name, size) = match load {
        Load::Index => ("index", duration.as_secs_f64().to_string()),
        Load::Rebuild => ("rebuild", setup.scaled(REBUILT_SETS).to_string()),
    };
    let mut failures = [0; 2];
    let mut waits = [Vec::new(), Vec::new()];
    let rate = compare(setup.options.rounds, async |side| {
        let mut python = servers::python("catalog.py")?;
        python.args([name, &links[side].address, &size]);
        let output = command::output(python, SCRIPT_TIMEOUT + duration).await?;
        let round: Round = serde_json::from_str(&output)?;
        failures[side] += round.failures;
        waits[side].push(round.other_ms);
        Ok(round.per_second)
    })
    .await?;
    let [standby, runzeo] = waits.map(|waits| percentile(&waits, 50).unwrap_or_default());
    Ok(Figures {
        rate,
        ratios: [("-other", rounded(runzeo / standby))].into(),
        standby_other_ms: rounded(standby),
        runzeo_other_ms: rounded(runzeo),
        standby_failures: failures[0],
        runzeo_failures: failures[1],
    })
}
