//! What happened in one seed, and the rules that decide whether a result is right. All times are
//! from the test's clock, which is never stepped.

use std::fmt;
use std::ops::RangeInclusive;

use anyhow::{Result, bail, ensure};
use standby_node::limits::DISK_CHECK_MS;
use standby_node::replication::unix_ms;

use crate::database::Contents;

/// Something that entitles an operation to fail.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    Outage,
    FullDisk,
    WrongClock,
    LostObject,
    LostKey,
    Rollback,
    Import,
    Pack,
    /// A file of a volume is damaged.
    Damage,
    /// The bucket also holds the archive of a restore drill.
    Drill,
    /// The archive is not known to hold the operation's target.
    NotArchived,
    /// Retention may have deleted what the operation was reading.
    Expired,
}

impl Fault {
    pub fn is_named_by(self, error: &anyhow::Error) -> bool {
        let text = format!("{error:#}").to_lowercase();
        self.names().iter().any(|name| text.contains(name)) && !text.contains("crashed")
    }

    /// An error names the fault if it has one of these, in lower case.
    fn names(self) -> &'static [&'static str] {
        match self {
            Self::Outage => &[
                "connect",
                "transport error",
                "h2 protocol error",
                "no greeting",
                "leader",
                "not supported for learner",
                "request timed out",
                "primary",
            ],
            Self::FullDisk => &["space", "disk is too full", "request timed out"],
            Self::WrongClock => &["[targetambiguous]", "clock"],
            Self::LostObject => &[
                "[archivedamaged]",
                "[archivenotfound]",
                "[targetoutofrange]",
            ],
            Self::LostKey => &["[wrongkey]"],
            Self::Rollback => &[
                "future revision",
                "it has another history",
                "but the copy has",
            ],
            Self::Import => &["an import", "follows another etcd"],
            Self::Pack => &[
                "packed during",
                "packed beyond",
                "a pack is already running",
                "has been compacted",
            ],
            Self::Damage => &[
                "damaged",
                "corrupt",
                "were removed",
                "lost",
                "no \"identity\"",
            ],
            Self::Drill => &["[archiveambiguous]"],
            Self::NotArchived => &["[archivenotfound]", "[targetoutofrange]"],
            Self::Expired => &["is missing"],
        }
    }
}

/// The oracle's contents after one write. States form a tree, because a rollback starts a branch.
pub struct State {
    pub parent: Option<usize>,
    pub mark: u64,
    pub contents: Contents,
    pub sent_ms: u64,
    pub acknowledged_ms: u64,
}

/// The states that an operation may give.
#[derive(Clone, Copy, Debug, Default)]
pub struct Expected {
    /// This state or a descendant.
    pub from: usize,
    pub sent_by_ms: Option<u64>,
    pub mark: Option<u64>,
}

pub struct Event {
    unix_ms: u64,
    pub kind: String,
    detail: String,
}

#[derive(Default)]
pub struct History {
    pub states: Vec<State>,
    /// The last acknowledged state.
    pub head: usize,
    /// No pack was asked to discard the states from this mark on.
    pub kept_from: u64,
    /// The first and the last state that the archiver has reported as restorable without a gap.
    pub archived: Option<(usize, usize)>,
    /// Each fault, with the times at which it began and ended.
    faults: Vec<(Fault, u64, Option<u64>)>,
    pub events: Vec<Event>,
}

impl History {
    pub fn note(&mut self, kind: impl fmt::Display, detail: impl fmt::Display) {
        let kind = kind.to_string();
        let detail = detail.to_string();
        self.events.push(Event {
            unix_ms: unix_ms(),
            kind,
            detail,
        });
    }

    pub fn begin(&mut self, fault: Fault) {
        self.faults.push((fault, unix_ms(), None));
    }

    pub fn end(&mut self, fault: Fault) {
        for (_, _, end) in self.faults.iter_mut().filter(|period| period.0 == fault) {
            end.get_or_insert(unix_ms());
        }
    }

    pub fn is_active(&self, fault: Fault) -> bool {
        self.faults
            .iter()
            .any(|period| period.0 == fault && period.2.is_none())
    }

    /// The faults that were in effect between two times. An effect lasts until a later write has
    /// succeeded, which does not depend on the machine's speed.
    pub fn faults_between(&self, from_ms: u64, until_ms: u64) -> Vec<Fault> {
        let overlapping = self.faults.iter().filter(|(fault, begin, end)| {
            let unnoticed_ms = if *fault == Fault::FullDisk {
                2 * DISK_CHECK_MS
            } else {
                0
            };
            let is_later =
                |state: &&State| end.is_some_and(|end| state.sent_ms > end + unnoticed_ms);
            let write = self.states.iter().find(is_later);
            *begin <= until_ms && write.is_none_or(|write| write.acknowledged_ms >= from_ms)
        });
        overlapping.map(|period| period.0).collect()
    }

    /// Records a failure, which must name one of `faults`.
    pub fn explain(&mut self, what: &str, error: &anyhow::Error, faults: &[Fault]) -> Result<()> {
        let Some(fault) = faults.iter().find(|fault| fault.is_named_by(error)) else {
            bail!("{what} failed, and names none of the faults {faults:?}: {error:#}");
        };
        self.note(format!("{what} failed ({fault:?})"), format!("{error:#}"));
        Ok(())
    }

    /// A state and its ancestors, newest first.
    pub fn lineage(&self, state: usize) -> impl Iterator<Item = usize> {
        std::iter::successors(Some(state), |&at| self.states[at].parent)
    }

    /// Finds the expected state that has the contents `found`.
    pub fn identify(&self, found: &Contents, expected: Expected) -> Result<usize> {
        let is_expected = |at: usize| {
            let state = &self.states[at];
            self.lineage(at).any(|ancestor| ancestor == expected.from)
                && expected.sent_by_ms.is_none_or(|ms| state.sent_ms <= ms)
                && expected.mark.is_none_or(|mark| state.mark == mark)
        };
        let distance = |&at: &usize| (self.differences(at, found).count(), !is_expected(at));
        let closest = (0..self.states.len()).min_by_key(distance).unwrap_or(0);
        self.compare(closest, found)?;
        ensure!(
            is_expected(closest),
            "it holds state {closest} instead of {expected:?}"
        );
        Ok(closest)
    }

    pub fn compare(&self, state: usize, found: &Contents) -> Result<()> {
        let wanted = &self.states[state].contents;
        if let Some(key) = self.differences(state, found).next() {
            bail!(
                "it differs from the oracle's state {state} in {} entries: {key} is {:?}, not {:?}",
                self.differences(state, found).count(),
                found.get(key),
                wanted.get(key)
            );
        }
        Ok(())
    }

    /// Compares all entries but those of `excepted`.
    pub fn compare_except(
        &self,
        state: usize,
        mut found: Contents,
        excepted: &[String],
    ) -> Result<()> {
        let wanted = self.states[state].contents.clone();
        found.extend(
            wanted
                .into_iter()
                .filter(|finding| excepted.contains(&finding.0)),
        );
        self.compare(state, &found)
    }

    /// Whether `found` is a state without some changes at the marks `lost`. An entry whose last
    /// change is among those may be missing, or have an earlier value.
    pub fn lacks_only(&self, state: usize, found: &Contents, lost: &[RangeInclusive<u64>]) -> bool {
        self.differences(state, found).all(|key| {
            let value = |at: usize| self.states[at].contents.get(key);
            let unchanged = self
                .lineage(state)
                .take_while(|&at| value(at) == value(state));
            let changed = self.states[unchanged.last().unwrap_or(state)].mark;
            let was = |found| self.lineage(state).any(|at| value(at) == Some(found));
            lost.iter().any(|line| line.contains(&changed)) && found.get(key).is_none_or(was)
        })
    }

    pub fn keys(&self, state: usize) -> Vec<String> {
        self.states[state].contents.keys().cloned().collect()
    }

    fn differences<'a>(
        &'a self,
        at: usize,
        found: &'a Contents,
    ) -> impl Iterator<Item = &'a String> {
        let wanted = &self.states[at].contents;
        let changed = wanted
            .keys()
            .filter(|key| wanted.get(*key) != found.get(*key));
        changed.chain(found.keys().filter(|key| !wanted.contains_key(*key)))
    }
}

impl fmt::Display for History {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        for run in self.events.chunk_by(|a, b| {
            a.kind == b.kind && (a.kind.starts_with("Write") || a.kind.starts_with("Read"))
        }) {
            let last = &run[run.len() - 1];
            let time = standby_archive::rfc3339(last.unix_ms);
            writeln!(out, "  {time} {}x {} {}", run.len(), last.kind, last.detail)?;
        }
        Ok(())
    }
}
