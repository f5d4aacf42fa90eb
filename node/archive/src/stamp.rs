//! Tells two logs with the same positions apart (B3). A volume that is copied back repeats epochs and
//! indexes, but not the milliseconds in its clock entries.

use serde::{Deserialize, Serialize};
use standby_core::{Entry, Index, Position};

use crate::batch::Cursor;
use crate::catalog::{Base, Catalog};
use crate::format::names::LogId;
use crate::limits::STAMP_OBJECTS_MAX;

/// The last clock entry of a log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Stamp {
    /// The position before that entry.
    pub after: Position,
    /// Its time; `None` if no clock entry follows `after`.
    pub unix_ms: Option<u64>,
}

impl Stamp {
    /// The stamp of a log that is read from `after` on.
    pub fn new(after: Position) -> Self {
        let unix_ms = None;
        Self { after, unix_ms }
    }

    /// The stamp, if it names a clock entry. Only such a stamp is the same wherever the reading began.
    pub fn dated(self) -> Option<Self> {
        self.unix_ms.map(|_| self)
    }

    /// Takes the entries after `previous`, up to the index of `end`. Returns the position reached.
    pub fn advance(
        &mut self,
        mut previous: Position,
        entries: &[Entry],
        end: Position,
    ) -> Position {
        for entry in entries
            .iter()
            .take_while(|entry| entry.position.index <= end.index)
        {
            if entry.unix_ms().is_some() {
                (self.after, self.unix_ms) = (previous, entry.unix_ms());
            }
            previous = entry.position;
        }
        previous
    }
}

/// Where the stamp of an archived log is found.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Trail {
    /// Its last objects, newest first.
    pub logs: Vec<LogId>,
    /// The stamp of the base backup before them, which holds if they have no clock entry.
    pub base: Option<Stamp>,
}

impl Catalog {
    /// Where to find the stamp of the log that ends at `end`. `running` is being uploaded.
    pub(crate) fn trail(&self, end: Cursor, running: Option<&Base>) -> Trail {
        let mut index = end.position.index;
        let mut trail = Trail::default();
        let bases = self
            .all_bases()
            .chain(running)
            .filter(|base| base.history == end.history && base.id.index <= index);
        let base = bases
            .filter(|base| base.manifest.stamp.is_some())
            .max_by_key(|base| base.order());
        let reached = |index| base.filter(|base| base.id.index >= index);
        let logs = self.histories.get(&end.history).into_iter();
        for log in logs.flat_map(|history| history.logs.keys().rev()) {
            if reached(index).is_some() || trail.logs.len() == STAMP_OBJECTS_MAX {
                break;
            }
            if (log.first..=log.last.index).contains(&index) {
                trail.logs.push(*log);
                index = Index(log.first.0 - 1);
            }
        }
        trail.base = reached(index).and_then(|base| base.manifest.stamp);
        trail
    }
}

/// How a source's log relates to the archived one, up to some position.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Likeness {
    /// Both have the same stamp.
    Same,
    /// The source has other entries.
    Different,
    /// One of them no longer has the entries to compare.
    Unknown,
}
