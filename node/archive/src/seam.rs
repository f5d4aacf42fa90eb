//! Joins log objects to the log before them, and refuses those of another log (B3).
//!
//! Two copies of a cluster repeat each other's positions, so positions alone would join their objects.
//! An object also names the last clock entry before it. That holds wherever an archiver ends its
//! objects, so those of two archivers of the same log still join.

use standby_control::archive::ARCHIVE_CONFLICT;
use standby_core::{Entry, Index, Position};

use crate::catalog::Base;
use crate::error::{Error, Result};
use crate::format::names::LogId;
use crate::format::record::Link;
use crate::stamp::Stamp;

/// The contents of a log object.
#[derive(Debug)]
pub(crate) struct Log {
    pub id: LogId,
    /// The position before its entries.
    pub previous: Position,
    pub entries: Vec<Entry>,
    /// `None` if a release up to 0.10.0 wrote it.
    pub link: Option<Link>,
}

impl Log {
    /// The stamp of its writer's log at `end`, as far as the object shows it.
    pub fn stamp_at(&self, end: Position) -> Stamp {
        let follows = self.link.as_ref().and_then(|link| link.follows);
        let mut stamp = follows.unwrap_or(Stamp::new(self.previous));
        stamp.advance(self.previous, &self.entries, end);
        stamp
    }

    /// The entries after `end`, if the object contains or directly follows that position (V6).
    fn after(&self, end: Position) -> Option<&[Entry]> {
        let known = usize::try_from(end.index.0.checked_sub(self.previous.index.0)?).ok()?;
        let (known, rest) = self.entries.split_at_checked(known)?;
        (known.last().map_or(self.previous, |entry| entry.position) == end).then_some(rest)
    }
}

/// The end of the log that is joined so far.
#[derive(Debug)]
pub(crate) struct Seam {
    end: Position,
    stamp: Option<Stamp>,
    last: Option<Log>,
}

impl Seam {
    /// A log that ends at `end`. Its stamp is known if that is the position of `base`.
    pub fn new(base: &Base, end: Position) -> Self {
        let stamp = base.manifest.stamp.filter(|_| base.id.position() == end);
        Self {
            end,
            stamp: stamp.and_then(Stamp::dated),
            last: None,
        }
    }

    /// Takes the next object, and returns the entries that it adds.
    pub fn join(&mut self, log: Log) -> Result<&[Entry]> {
        let earlier = self.last.as_ref().map_or(&[][..], |last| &last.entries);
        let stamps = self.stamp.zip(log.stamp_at(self.end).dated());
        let added = log.after(self.end).map(<[Entry]>::len);
        let follows_other = stamps.is_some_and(|(own, theirs)| own != theirs)
            || added.is_none() && log.link.is_some();
        let differing = first_difference(earlier, &log.entries);
        if let Some(index) = differing.or(follows_other.then_some(self.end.index)) {
            return Err(conflict(&log, index));
        }
        let added = added.ok_or_else(|| {
            let what = format!("it does not continue the log at {}", self.end);
            Error::damaged(&log.id.to_string(), what)
        })?;
        self.end = log.id.last;
        self.stamp = log.stamp_at(self.end).dated().or(self.stamp);
        let entries = &self.last.insert(log).entries;
        Ok(&entries[entries.len() - added..])
    }
}

fn conflict(log: &Log, index: Index) -> Error {
    let link = log.link.as_ref();
    let writer = link.map_or_default(|link| format!(" of the archiver {}", link.writer));
    let message = format!(
        "two copies of the cluster were archived to one URL, because the log object {}{writer} and \
         the log before it differ by index {index}; choose an earlier target",
        log.id
    );
    Error::new(ARCHIVE_CONFLICT, message)
}

/// Where two overlapping log objects contradict each other.
fn first_difference(earlier: &[Entry], later: &[Entry]) -> Option<Index> {
    let first = later.first()?.position.index;
    let shared = &earlier[earlier.partition_point(|entry| entry.position.index < first)..];
    let differing = shared.iter().zip(later).find(|(one, other)| one != other);
    differing.map(|(entry, _)| entry.position.index)
}

#[cfg(test)]
mod tests;
