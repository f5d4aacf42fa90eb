//! Tells two logs with the same positions apart (B3). A volume that is copied back repeats epochs and
//! indexes, but not the milliseconds in its clock entries.

use serde::{Deserialize, Serialize};
use standby_core::{Entry, Position};

use crate::format::names::LogId;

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
