//! Object names, relative to the archive's URL. Numbers have a fixed width, so names sort by index.

use std::fmt;

use standby_core::{Epoch, Index, Position};

use crate::limits::ID_BYTES_MAX;

/// The record that describes a cluster's archive.
pub const CLUSTER: &str = "cluster";
/// The directory of the records that restores leave, each named after the new cluster.
pub const RESTORES: &str = "restores";
/// The directory of the records that archivers leave when they start and when they stop.
pub const RUNS: &str = "runs";
/// The extension of the record that an archiver leaves when it stops cleanly.
pub const CLOSED: &str = "closed";
/// The directory of the records that say until when a history's log is complete.
pub const TIPS: &str = "tips";
/// The one such record that version 0.1 kept replacing.
pub const TIP: &str = "tip";
/// The directory of a history's base backups.
pub const BASES: &str = "base";
/// The directory of a history's log objects.
pub const LOGS: &str = "log";
/// The extension of the record that completes a base backup.
pub const MANIFEST: &str = "manifest";
/// The extension of the record that a verification leaves.
pub const VERIFIED: &str = "verified";
/// The extension of the record that hides a base backup before it is deleted.
pub const RETIRED: &str = "retired";

/// The directory of the history that began in `epoch`.
pub fn history(epoch: Epoch) -> String {
    format!("h-{:020}", epoch.0)
}

/// The inverse of [`history`].
pub fn parse_history(name: &str) -> Option<Epoch> {
    let epoch = Epoch(name.strip_prefix("h-")?.parse().ok()?);
    (history(epoch) == name).then_some(epoch)
}

/// The record that says that two clusters have written the history `epoch`.
pub fn fork(epoch: Epoch) -> String {
    format!("forked-{}", history(epoch))
}

/// The inverse of [`fork`].
pub fn parse_fork(name: &str) -> Option<Epoch> {
    parse_history(name.strip_prefix("forked-")?)
}

/// Whether `id` is safe to paste into a shell, as messages suggest.
pub fn is_cluster_id(id: &str) -> bool {
    let is_valid = |c: char| c.is_ascii_alphanumeric() || "-_".contains(c);
    (1..=ID_BYTES_MAX).contains(&id.len()) && id.chars().all(is_valid)
}

/// The name of a part in the directory of its base backup.
pub fn part(number: u32) -> String {
    format!("{number:010}")
}

/// The inverse of [`part`].
pub fn parse_part(name: &str) -> Option<u32> {
    name.parse().ok().filter(|number| part(*number) == name)
}

/// The numbers of a name. They are below 2^63, so that adding to them cannot overflow.
fn numbers<const N: usize>(name: &str) -> Option<[u64; N]> {
    let number = |text: &str| u64::try_from(text.parse::<i64>().ok()?).ok();
    let numbers: Option<Vec<_>> = name.split('-').map(number).collect();
    numbers?.try_into().ok()
}

/// Identifies one attempt to take a base backup. Orders by index, then by time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct BaseId {
    /// The last index that the state contains.
    pub index: Index,
    /// The epoch of that entry.
    pub epoch: Epoch,
    /// The time of the state.
    pub unix_ms: u64,
    /// Keeps the attempts of two archivers apart.
    pub attempt: u32,
}

impl BaseId {
    /// The position of the state.
    pub fn position(self) -> Position {
        Position::new(self.epoch, self.index)
    }

    /// The inverse of `to_string`.
    pub fn parse(name: &str) -> Option<Self> {
        let [index, epoch, unix_ms, attempt] = numbers(name)?;
        let id = Self {
            index: Index(index),
            epoch: Epoch(epoch),
            unix_ms,
            attempt: attempt.try_into().ok()?,
        };
        (id.to_string() == name).then_some(id)
    }
}

impl fmt::Display for BaseId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let index = self.index.0;
        let epoch = self.epoch.0;
        let unix_ms = self.unix_ms;
        let attempt = self.attempt;
        write!(f, "{index:020}-{epoch:020}-{unix_ms:013}-{attempt:010}")
    }
}

/// Identifies a log object, and determines its entries (B3).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct LogId {
    /// The index of its first entry.
    pub first: Index,
    /// The position of its last entry.
    pub last: Position,
    /// No later entry was committed at this time.
    pub until_ms: u64,
}

impl LogId {
    /// The inverse of `to_string`.
    pub fn parse(name: &str) -> Option<Self> {
        let [first, last, epoch, until_ms] = numbers(name)?;
        let id = Self {
            first: Index(first),
            last: Position::new(Epoch(epoch), Index(last)),
            until_ms,
        };
        ((1..=last).contains(&first) && id.to_string() == name).then_some(id)
    }
}

impl fmt::Display for LogId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let first = self.first.0;
        let last = self.last.index.0;
        let epoch = self.last.epoch.0;
        write!(
            f,
            "{first:020}-{last:020}-{epoch:020}-{:013}",
            self.until_ms
        )
    }
}

/// Identifies a tip, and states it. No name is written twice, which some buckets forbid.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct TipId {
    /// The commit index.
    pub index: Index,
    /// Orders the tips of one index, from 1. The record [`TIP`] counts as 0.
    pub sequence: u64,
    /// No later entry was committed at this time.
    pub unix_ms: u64,
}

impl TipId {
    /// The inverse of `to_string`.
    pub fn parse(name: &str) -> Option<Self> {
        let [index, sequence, unix_ms] = numbers(name)?;
        let id = Self {
            index: Index(index),
            sequence,
            unix_ms,
        };
        (sequence > 0 && id.to_string() == name).then_some(id)
    }
}

impl fmt::Display for TipId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{:020}-{:010}-{:013}",
            self.index.0, self.sequence, self.unix_ms
        )
    }
}

/// Identifies one run of an archiver. A later run sorts higher, whatever the clocks say.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct RunId {
    /// One more than the highest that the archiver found.
    pub sequence: u64,
    /// Keeps two archivers apart that start at once.
    pub random: u32,
}

impl RunId {
    /// The inverse of `to_string`.
    pub fn parse(name: &str) -> Option<Self> {
        let [sequence, random] = numbers(name)?;
        let random = random.try_into().ok()?;
        let id = Self { sequence, random };
        (id.to_string() == name).then_some(id)
    }
}

impl fmt::Display for RunId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:010}-{:010}", self.sequence, self.random)
    }
}
