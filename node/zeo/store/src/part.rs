//! Names the unit in which damage is found and recorded.

use std::fmt;

use standby_zeo_protocol::{Oid, Tid};

/// A part of a transaction that is read as a whole.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Part {
    /// The transaction.
    pub tid: Tid,
    /// The object whose record or blob it is; `None` for the transaction's metadata.
    pub oid: Option<Oid>,
}

impl Part {
    pub(crate) fn metadata(tid: Tid) -> Self {
        Self { tid, oid: None }
    }

    pub(crate) fn revision(oid: Oid, tid: Tid) -> Self {
        let oid = Some(oid);
        Self { tid, oid }
    }
}

impl fmt::Display for Part {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.oid {
            Some(oid) => write!(f, "object {oid} in transaction {}", self.tid),
            None => write!(f, "the metadata of transaction {}", self.tid),
        }
    }
}
