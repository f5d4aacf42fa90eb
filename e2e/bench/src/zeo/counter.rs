//! Eight stock Python clients add to one `BTrees.Length`, on two synced nodes and on `runzeo`.

use serde::{Deserialize, Serialize};

use super::Setup;
use super::servers::{self, ServerProcess};
use super::throughput::{Comparison, compare};
use standby_e2e::command;
use standby_e2e::error::{Result, ensure};
use standby_e2e::limits::COMMAND_TIMEOUT;

const CLIENTS: &str = "8";

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Figures {
    #[serde(flatten)]
    commits: Comparison,
    /// Commits that raised an exception, in all rounds.
    standby_failures: u64,
    runzeo_failures: u64,
}

/// The output of `counter.py`.
#[derive(Deserialize)]
struct Round {
    commits: u64,
    failures: u64,
    /// The counter's final value.
    value: u64,
    seconds: f64,
}

pub async fn measure(setup: &Setup<'_>) -> Result<Figures> {
    let (_cluster, standby) = servers::pair(setup, &[]).await?;
    let stock = ServerProcess::stock(&setup.directory).await?;
    let addresses = [&standby.address, &stock.database.address];
    let mut failures = [0; 2];
    let commits = compare(setup.options.rounds, async |side| {
        let mut python = servers::python("counter.py")?;
        python.args([addresses[side], CLIENTS, &setup.options.seconds.to_string()]);
        let output = command::output(python, COMMAND_TIMEOUT + setup.round()).await?;
        let round: Round = serde_json::from_str(&output)?;
        ensure(round.value == round.commits, || {
            format!(
                "the counter is {} after {} commits",
                round.value, round.commits
            )
        })?;
        failures[side] += round.failures;
        Ok(round.commits as f64 / round.seconds)
    })
    .await?;
    Ok(Figures {
        commits,
        standby_failures: failures[0],
        runzeo_failures: failures[1],
    })
}
