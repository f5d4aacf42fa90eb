//! What happened in one seed, and the rules that decide whether a result is right. All times are
//! from the test's clock, which is never stepped.

use std::fmt;
use std::ops::RangeInclusive;

use anyhow::{Result, bail, ensure};
use standby_node::limits::DISK_CHECK_MS;
use standby_node::replication::unix_ms;

use crate::database::Contents;

/// A condition that can explain why an operation failed.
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
    /// Whether `error` describes this fault. No fault explains a crash.
    pub fn is_named_by(self, error: &anyhow::Error) -> bool {
        let text = format!("{error:#}").to_lowercase();
        self.names().iter().any(|name| text.contains(name)) && !text.contains("crashed")
    }

    /// The texts, in lower case, of which an error must contain one to name this fault.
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

/// The [`State::acknowledged_ms`] of a write that is part of an import. The cluster acknowledges only
/// the import as a whole, so such a state is later than any time to which a restore can go.
pub const NEVER_ACKNOWLEDGED: u64 = u64::MAX;

/// The oracle's contents after one write. States form a tree, because a rollback starts a branch.
pub struct State {
    pub parent: Option<usize>,
    /// The revision or transaction ID of the write.
    pub mark: u64,
    pub contents: Contents,
    pub sent_ms: u64,
    pub acknowledged_ms: u64,
}

/// The states that an operation may give.
#[derive(Clone, Copy, Debug, Default)]
pub struct Expected {
    /// The result must be this state or a descendant of it.
    pub from: usize,
    /// If set, the write that made the result must have been sent by this time.
    pub sent_by_ms: Option<u64>,
    /// If set, the result must have exactly this mark.
    pub mark: Option<u64>,
}

/// The states that the archiver has reported as restorable without a gap.
#[derive(Clone, Copy)]
pub struct Archived {
    pub first: usize,
    pub last: usize,
}

/// The time during which a fault was injected.
struct FaultPeriod {
    fault: Fault,
    began_ms: u64,
    ended_ms: Option<u64>,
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
    pub archived: Option<Archived>,
    faults: Vec<FaultPeriod>,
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
        self.faults.push(FaultPeriod {
            fault,
            began_ms: unix_ms(),
            ended_ms: None,
        });
    }

    pub fn end(&mut self, fault: Fault) {
        for period in &mut self.faults {
            if period.fault == fault {
                period.ended_ms.get_or_insert(unix_ms());
            }
        }
    }

    /// Records that an import has succeeded, which acknowledges its last state.
    pub fn finish_import(&mut self) {
        self.head = self.states.len() - 1;
        self.states[self.head].acknowledged_ms = unix_ms();
        self.end(Fault::Import);
    }

    pub fn is_active(&self, fault: Fault) -> bool {
        self.faults
            .iter()
            .any(|period| period.fault == fault && period.ended_ms.is_none())
    }

    /// The faults that were in effect between two times. An effect lasts until a later write has
    /// succeeded, which does not depend on the machine's speed.
    pub fn faults_between(&self, from_ms: u64, until_ms: u64) -> Vec<Fault> {
        self.faults
            .iter()
            .filter(|period| period.began_ms <= until_ms)
            .filter(|period| {
                self.effect_end_ms(period)
                    .is_none_or(|end_ms| end_ms >= from_ms)
            })
            .map(|period| period.fault)
            .collect()
    }

    /// When the first write that was sent after a fault had ended was acknowledged, if there is one.
    fn effect_end_ms(&self, period: &FaultPeriod) -> Option<u64> {
        let mut noticed_ms = period.ended_ms?;
        if period.fault == Fault::FullDisk {
            // A node sees the free space only at its next check.
            noticed_ms += 2 * DISK_CHECK_MS;
        }
        let write = self
            .states
            .iter()
            .find(|state| state.sent_ms > noticed_ms)?;
        Some(write.acknowledged_ms)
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
        // Comparing with the closest state gives the most useful error. Of equal states, an expected one
        // is preferred.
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

    /// Like [`Self::compare`], but ignores the keys in `excepted` that the state has.
    pub fn compare_except(
        &self,
        state: usize,
        mut found: Contents,
        excepted: &[String],
    ) -> Result<()> {
        let wanted = self.states[state].contents.clone();
        found.extend(wanted.into_iter().filter(|(key, _)| excepted.contains(key)));
        self.compare(state, &found)
    }

    /// Whether `found` equals `state`, except for entries whose last change has a mark in `lost`.
    /// Such an entry may be missing, or have one of its earlier values.
    pub fn lacks_only(&self, state: usize, found: &Contents, lost: &[RangeInclusive<u64>]) -> bool {
        self.differences(state, found).all(|key| {
            let value = |at: usize| self.states[at].contents.get(key);
            let unchanged = self
                .lineage(state)
                .take_while(|&at| value(at) == value(state));
            let changed = self.states[unchanged.last().unwrap_or(state)].mark;
            let is_earlier_value = |found| self.lineage(state).any(|at| value(at) == Some(found));
            lost.iter().any(|marks| marks.contains(&changed))
                && found.get(key).is_none_or(is_earlier_value)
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
        // Consecutive writes or reads with the same outcome take one line.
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
