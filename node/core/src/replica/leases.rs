//! Which read leases a node must wait for before it serves as primary (V5).
//!
//! A node waits for the leases that it granted. That alone is not enough: after two promotions in
//! quick succession, the first primary may hold a lease from the second, while this node granted none.
//! But this node became complete only after a handshake with the second primary, which had stopped
//! granting by then. So a primary that is still waiting says so, and its followers count that as a grant.

use std::collections::BTreeMap;

use crate::ids::{Epoch, Micros};
use crate::message::Leases;

use super::{Mutant, Replica, Role};

/// The grants whose leases may still be valid.
#[derive(Debug, Default)]
pub(super) struct Grants {
    /// The process start. Grants are not stored, so an earlier run may have made one until then,
    /// whatever this run's setting is.
    unknown_before: Option<Micros>,
    /// The last grant of each epoch, unless that epoch's primary is proven to have stopped.
    by_epoch: BTreeMap<Epoch, Micros>,
}

impl Grants {
    pub fn unknown_before(started: Micros) -> Self {
        Self {
            unknown_before: Some(started),
            by_epoch: BTreeMap::new(),
        }
    }
}

impl Replica {
    /// When the last lease that a former primary may hold expires.
    pub(super) fn previous_leases_expiry(&self) -> Micros {
        let known = self.grants.by_epoch.values().copied();
        match known.chain(self.grants.unknown_before).max() {
            Some(latest) if !self.has(Mutant::ServeBeforeLeaseExpiry) => {
                latest.plus(self.timing.lease).plus(self.timing.drift)
            }
            _ => Micros(0),
        }
    }

    /// What this primary says about leases in a handshake.
    pub(super) fn leases(&self) -> Leases {
        Leases {
            asked: self.timing.leased_reads,
            awaited: matches!(&self.role, Role::Primary(primary) if self.now < primary.serve_after),
        }
    }

    /// Takes over the primary's wait. If it has none and asks for no lease, it could serve, so no
    /// lease of this epoch or an earlier one matters. This node has granted none in a later epoch.
    pub(super) fn on_primary_leases(&mut self, leases: Leases) {
        if leases == Leases::NONE {
            self.grants = Grants::default();
        } else if leases.awaited && !self.has(Mutant::WaitNotInherited) {
            self.record_grant();
        }
    }

    /// Records a grant in the current epoch.
    pub(super) fn record_grant(&mut self) {
        let now = self.now;
        let epoch = self.epoch();
        let validity = self.timing.lease.plus(self.timing.drift);
        let grants = &mut self.grants.by_epoch;
        grants.retain(|_, at| now.since(*at) < validity);
        grants.insert(epoch, now);
    }

    /// Drops the grants of the epoch before `epoch`, whose primary is proven to have stopped
    /// serving. Grants of earlier epochs remain, because other nodes may hold them.
    pub(super) fn drop_previous_epoch_grants(&mut self, epoch: Epoch) {
        if self.has(Mutant::StopProofClearsAllGrants) {
            self.grants.by_epoch.clear();
        }
        let grants = &mut self.grants.by_epoch;
        grants.retain(|granted, _| granted.next() != epoch);
    }
}
