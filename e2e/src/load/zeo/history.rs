//! What the clients in `e2e/python` report. Times are microseconds since the Unix epoch.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use standby_workload::Gap;

/// Moves an amount between two accounts. The same transaction increments the counter and adds a
/// journal entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Transfer {
    /// Unique across clients, and never retried.
    pub number: u64,
    /// The index of the debited account.
    pub from: usize,
    /// The index of the credited account.
    pub to: usize,
    /// The amount.
    pub amount: i64,
}

/// What a client learned about its commit.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum CommitOutcome {
    /// Committed with this transaction ID.
    Acknowledged(u64),
    /// Failed with this exception before `tpc_finish`, so it must not be stored.
    Aborted(String),
    /// `tpc_finish` failed with this exception, so it may or may not be stored.
    InDoubt(String),
}

/// An attempt to commit a transfer.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Commit {
    /// The client's name.
    pub client: String,
    /// The transfer.
    pub transfer: Transfer,
    /// The outcome.
    pub outcome: CommitOutcome,
    /// When the transaction began.
    pub begun_us: i64,
    /// When the outcome was known.
    pub ended_us: i64,
}

impl Commit {
    /// Whether the server confirmed the commit.
    pub fn is_acknowledged(&self) -> bool {
        matches!(self.outcome, CommitOutcome::Acknowledged(_))
    }
}

/// The bank as one transaction sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct State {
    /// The shared `BTrees.Length`: the number of transfers.
    pub counter: usize,
    /// The balance of each account. All start at zero.
    pub balances: Vec<i64>,
    /// The highest transfer number in the journal, or 0.
    pub newest: u64,
    /// An object that transfers do not touch.
    pub notice: String,
}

/// A read through a client's caches.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Observation {
    /// The client's name.
    pub client: String,
    /// When the transaction began.
    pub begun_us: i64,
    /// When everything had been read.
    pub ended_us: i64,
    /// Whether it began with a round trip to the primary (`server-sync`).
    pub linearizable: bool,
    /// Changes whenever the client loses or establishes a connection.
    pub connection: u64,
    /// Whether the client is connected read-only.
    pub read_only: bool,
    /// What it read.
    pub state: State,
}

/// A stored transfer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JournalEntry {
    /// The transfer.
    pub transfer: Transfer,
    /// The ID of the transaction that stored it.
    pub tid: u64,
}

/// The whole bank, read without a cache after the writers have stopped.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ledger {
    /// The final state.
    pub state: State,
    /// All transfers, ordered by number.
    pub journal: Vec<JournalEntry>,
}

/// Everything that the checker needs.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct History {
    /// All attempted commits, in the order of their outcomes.
    pub commits: Vec<Commit>,
    /// All reads through caches. Those of one client are in order.
    pub observations: Vec<Observation>,
    /// Missing objects and wrong blobs that clients ran into.
    pub damage: Vec<String>,
    /// The clients whose last observation must show the final state.
    pub must_catch_up: Vec<String>,
    /// The ledger on the primary.
    pub ledger: Ledger,
    /// The ledger on each node or in an export, by name.
    pub copies: BTreeMap<String, Ledger>,
}

impl History {
    /// The acknowledged commits, oldest first.
    pub fn acknowledged(&self) -> impl DoubleEndedIterator<Item = &Commit> {
        self.commits.iter().filter(|one| one.is_acknowledged())
    }

    /// The longest write gap that ends after `since_us`, of one client or of all together.
    pub fn longest_gap(&self, client: Option<&str>, since_us: i64) -> Option<Gap> {
        let times: Vec<i64> = self
            .acknowledged()
            .filter(|commit| client.is_none_or(|client| commit.client == client))
            .map(|commit| commit.ended_us)
            .collect();
        Gap::longest(&times, since_us)
    }

    /// A client's most recent observation.
    pub fn last_observation(&self, client: &str) -> Option<&Observation> {
        self.observations.iter().rfind(|one| one.client == client)
    }

    /// Accepts the loss of commits between two times: they become in doubt, and reads that may
    /// have seen them are forgotten.
    pub fn accept_loss_between(&mut self, from_us: i64, to_us: i64) {
        let overlaps = |begun_us, ended_us| ended_us >= from_us && begun_us <= to_us;
        for commit in &mut self.commits {
            if commit.is_acknowledged() && overlaps(commit.begun_us, commit.ended_us) {
                commit.outcome = CommitOutcome::InDoubt("data loss".to_owned());
            }
        }
        self.observations
            .retain(|one| !overlaps(one.begun_us, one.ended_us));
    }
}
