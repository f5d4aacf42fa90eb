//! The undos that an open transaction has requested, and the merges that they still need.

use std::collections::{BTreeMap, VecDeque};

use standby_zeo_protocol::{Oid, Tid};

use super::Outcome;
use super::listings::undo_id_to_tid;
use crate::errors::{Failure, undo_error};
use crate::limits::UNDOS_MAX;

/// The serial under which a client loads and replaces a state that an earlier undo of the same
/// transaction produced.
pub(super) const PENDING_SERIAL: Tid = Tid::MAX;

/// The undo work that remains in a transaction.
#[derive(Default)]
pub(super) struct Undo {
    pub(super) requested: Vec<Tid>,
    /// Per object, the undone transactions from the first one that needs a merge.
    pub(super) deferred: BTreeMap<Oid, Deferred>,
}

pub(super) struct Deferred {
    pub(super) undone: VecDeque<Tid>,
    /// Whether the client has been asked to merge the first one.
    pub(super) asked: bool,
}

impl Undo {
    pub(super) fn request(&mut self, id: &[u8]) -> Outcome {
        if self.requested.len() == UNDOS_MAX {
            return Err(failure(
                None,
                format!("at most {UNDOS_MAX} transactions can be undone at once"),
            ));
        }
        self.requested
            .push(undo_id_to_tid(id).ok_or_else(|| failure(None, "invalid transaction ID"))?);
        Ok(())
    }

    /// Records that the client has stored the object, which completes a requested merge.
    pub(super) fn merged(&mut self, oid: Oid) {
        if let Some(deferred) = self
            .deferred
            .get_mut(&oid)
            .filter(|deferred| deferred.asked)
        {
            deferred.undone.pop_front();
            deferred.asked = false;
        }
    }
}

pub(super) fn failure(oid: Option<Oid>, reason: impl std::fmt::Display) -> Failure {
    undo_error(oid, reason).into()
}
