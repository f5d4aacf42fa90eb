//! Checks a bank's history. The stored journal, ordered by transaction ID, defines a sequence of
//! states; the counter in a state says which of them a client claims to have seen.

use std::collections::{BTreeMap, BTreeSet};

use super::history::{Commit, CommitOutcome, History, JournalEntry, State};

/// The maximum number of violations described in a verdict.
const EXAMPLES: usize = 10;

/// A kind of violation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Violation {
    /// An acknowledged commit is missing, changed, or stored under another transaction ID.
    LostCommit,
    /// A transfer is stored that was aborted or never attempted.
    PhantomCommit,
    /// Transaction IDs repeat or contradict the order in real time.
    WrongOrder,
    /// The final balances or the counter do not follow from the journal.
    WrongSums,
    /// A client read a state that never existed.
    InconsistentRead,
    /// A client missed a commit that it had to see.
    StaleRead,
    /// A client's cache never reached the final state.
    StaleCache,
    /// A node or an export differs from the primary.
    DivergentCopy,
    /// A client found a missing object or a wrong blob.
    Damage,
}

/// The result of checking a history.
#[derive(Clone, Debug, Default)]
pub struct Verdict {
    /// The number of acknowledged commits.
    pub acknowledged: usize,
    /// The number of commits whose outcome the client never learned.
    pub in_doubt: usize,
    /// The number of in-doubt commits that are stored.
    pub in_doubt_stored: usize,
    /// The number of aborted commits, by exception.
    pub aborted: BTreeMap<String, usize>,
    /// The number of reads through caches.
    pub reads: usize,
    /// The number of violations of each kind that occurred.
    pub violations: BTreeMap<Violation, usize>,
    /// Descriptions of the first few violations.
    pub examples: Vec<String>,
}

impl Verdict {
    /// The number of violations of one kind.
    pub fn count(&self, kind: Violation) -> usize {
        self.violations.get(&kind).copied().unwrap_or(0)
    }

    fn violate(&mut self, kind: Violation, description: &str) {
        *self.violations.entry(kind).or_default() += 1;
        if self.examples.len() < EXAMPLES {
            self.examples.push(format!("{kind:?}: {description}"));
        }
    }
}

impl std::fmt::Display for Verdict {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(
            f,
            "{} acknowledged, {} in doubt ({} stored), {} reads; aborted: {:?}",
            self.acknowledged, self.in_doubt, self.in_doubt_stored, self.reads, self.aborted
        )
    }
}

/// Checks a history.
pub fn check(history: &History) -> Verdict {
    let mut verdict = Verdict {
        reads: history.observations.len(),
        ..Verdict::default()
    };
    let mut journal = history.ledger.journal.clone();
    journal.sort_by_key(|entry| entry.tid);
    let order = check_commits(history, &journal, &mut verdict);
    check_order(&journal, &order, &mut verdict);

    let last = &history.ledger.state;
    let states = replay(&journal, last.balances.len());
    if last.counter != journal.len() || !occurs(last, &states) {
        let text = format!("{last:?} does not follow from {} transfers", journal.len());
        verdict.violate(Violation::WrongSums, &text);
    }
    check_reads(history, &states, &order, &mut verdict);
    for client in &history.must_catch_up {
        let seen = history.last_observation(client).map(|one| &one.state);
        if seen != Some(last) {
            let text = format!("{client} ended with {seen:?} instead of {last:?}");
            verdict.violate(Violation::StaleCache, &text);
        }
    }
    for (name, copy) in &history.copies {
        if *copy != history.ledger {
            let text = format!(
                "{name} has {} transfers: {:?}",
                copy.journal.len(),
                copy.state
            );
            verdict.violate(Violation::DivergentCopy, &text);
        }
    }
    for damage in &history.damage {
        verdict.violate(Violation::Damage, damage);
    }
    verdict
}

/// A stored commit and its one-based position in the journal.
type Positioned<'a> = (usize, &'a Commit);

/// Matches attempts with the journal, and returns the stored ones in journal order.
fn check_commits<'a>(
    history: &'a History,
    journal: &[JournalEntry],
    verdict: &mut Verdict,
) -> Vec<Positioned<'a>> {
    let mut unmatched: BTreeMap<u64, (usize, &JournalEntry)> = (1..)
        .zip(journal)
        .map(|(position, entry)| (entry.transfer.number, (position, entry)))
        .collect();
    let mut order = Vec::new();
    for commit in &history.commits {
        let number = commit.transfer.number;
        let stored = unmatched.get(&number).copied();
        let stored = stored.filter(|(_, entry)| entry.transfer == commit.transfer);
        match &commit.outcome {
            CommitOutcome::Acknowledged(tid) => {
                verdict.acknowledged += 1;
                if stored.is_none_or(|(_, entry)| entry.tid != *tid) {
                    let text = format!("{commit:?} is stored as {stored:?}");
                    verdict.violate(Violation::LostCommit, &text);
                }
            }
            CommitOutcome::InDoubt(_) => {
                verdict.in_doubt += 1;
                verdict.in_doubt_stored += usize::from(stored.is_some());
            }
            CommitOutcome::Aborted(error) => {
                *verdict.aborted.entry(error.clone()).or_default() += 1;
                continue;
            }
        }
        if let Some((position, _)) = stored {
            unmatched.remove(&number);
            order.push((position, commit));
        }
    }
    for (_, entry) in unmatched.values() {
        verdict.violate(Violation::PhantomCommit, &format!("{entry:?}"));
    }
    order.sort_by_key(|(position, _)| *position);
    order
}

fn check_order(journal: &[JournalEntry], order: &[Positioned<'_>], verdict: &mut Verdict) {
    let mut tids = BTreeSet::new();
    for entry in journal {
        if !tids.insert(entry.tid) {
            let text = format!("{entry:?} reuses a transaction ID");
            verdict.violate(Violation::WrongOrder, &text);
        }
    }
    let mut latest_begin_us = i64::MIN;
    for (_, commit) in order {
        // An in-doubt commit may take effect after its client has disconnected.
        if commit.is_acknowledged() && commit.ended_us < latest_begin_us {
            let text = format!("{commit:?} follows a transfer that began after it ended");
            verdict.violate(Violation::WrongOrder, &text);
        }
        latest_begin_us = latest_begin_us.max(commit.begun_us);
    }
}

/// The state before the first transfer and after each one.
fn replay(journal: &[JournalEntry], accounts: usize) -> Vec<State> {
    let mut state = State {
        balances: vec![0; accounts],
        ..State::default()
    };
    let mut states = vec![state.clone()];
    for JournalEntry { transfer, .. } in journal {
        state.counter += 1;
        state.newest = state.newest.max(transfer.number);
        state.balances[transfer.from] -= transfer.amount;
        state.balances[transfer.to] += transfer.amount;
        states.push(state.clone());
    }
    states
}

/// Whether `seen` is one of `states`. The notice changes independently of the transfers.
fn occurs(seen: &State, states: &[State]) -> bool {
    states
        .get(seen.counter)
        .is_some_and(|state| state.balances == seen.balances && state.newest == seen.newest)
}

fn check_reads(
    history: &History,
    states: &[State],
    order: &[Positioned<'_>],
    verdict: &mut Verdict,
) {
    let all = Acknowledgments::of(order.iter());
    let mut clients = BTreeMap::new();
    for read in &history.observations {
        if !occurs(&read.state, states) {
            verdict.violate(Violation::InconsistentRead, &format!("{read:?}"));
            continue;
        }
        let (own, previous) = clients.entry(&read.client).or_insert_with(|| {
            let own = order.iter().filter(|(_, one)| one.client == read.client);
            (Acknowledgments::of(own), 0)
        });
        let visible = if read.linearizable { &all } else { &*own };
        let required = visible.position_before(read.begun_us).max(*previous);
        if read.state.counter < required {
            let text = format!("{required} transfers must be visible to {read:?}");
            verdict.violate(Violation::StaleRead, &text);
        }
        *previous = read.state.counter;
    }
}

/// The highest acknowledged position at each time.
struct Acknowledgments(Vec<(i64, usize)>);

impl Acknowledgments {
    fn of<'a>(commits: impl Iterator<Item = &'a Positioned<'a>>) -> Self {
        let mut times: Vec<(i64, usize)> = commits
            .filter(|(_, commit)| commit.is_acknowledged())
            .map(|(position, commit)| (commit.ended_us, *position))
            .collect();
        times.sort_unstable();
        let mut highest = 0;
        for (_, position) in &mut times {
            highest = highest.max(*position);
            *position = highest;
        }
        Self(times)
    }

    fn position_before(&self, time_us: i64) -> usize {
        let earlier = self.0.partition_point(|(ended_us, _)| *ended_us < time_us);
        self.0[..earlier]
            .last()
            .map_or(0, |(_, position)| *position)
    }
}

#[cfg(test)]
mod tests;
