//! The commit decisions of a primary, without I/O or a clock.
//!
//! A [`Vote`] checks a [`Transaction`] under the [`Coordinator`]'s lock. The lock is released as soon
//! as the commit is queued, so consecutive commits share a sync.

mod coordinator;
mod lock;
mod oids;
mod transaction;
mod vote;

pub use coordinator::{Coordinator, NEW_HISTORY_DESCRIPTIONS};
pub use lock::{ClientId, CommitLock, Expired};
pub use oids::Allocation;
use standby_zeo_protocol::{Oid, Tid};
pub(crate) use transaction::split_piece;
pub use transaction::{Current, Transaction};
#[cfg(feature = "mutants")]
pub use vote::Mutant;
pub use vote::{Step, Vote, Voter};

/// An object that changed after the transaction read it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Conflict {
    /// The object.
    pub oid: Oid,
    /// Its newest revision.
    pub committed: Tid,
    /// The revision that the transaction read.
    pub read: Tid,
}

/// Why a transaction cannot commit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// A write conflict that cannot be resolved.
    Conflict(Conflict),
    /// An object that had to stay unchanged has changed.
    ReadConflict(Conflict),
    /// An object that had to exist does not.
    Missing(Oid),
    /// A transaction that this one undoes has been packed.
    Packed(Tid),
    /// The transaction exceeds a limit or is malformed.
    Invalid(String),
}

#[cfg(test)]
mod tests;
