//! Receiving and storing views, and taking the role that a view assigns (V2, V3, V10).

use std::collections::BTreeSet;

use crate::ids::{Epoch, NodeId};
use crate::latency::Latencies;
use crate::view::View;

use super::follower::Follower;
use super::{Mutant, Output, RefusalReason, Replica, Role, SessionId};

impl Replica {
    pub(super) fn on_view(
        &mut self,
        mut view: View,
        await_nodes: BTreeSet<NodeId>,
        previous_stopped: bool,
    ) {
        if self.is_never_promoted() {
            if !self.has(Mutant::NeverPromotedAdoptsViews) {
                return;
            }
            self.take_role();
        }
        if view.cluster_id != self.cluster_id {
            self.set_refusal(RefusalReason::ForeignView {
                cluster_id: view.cluster_id,
            });
            return;
        }
        // The API server cannot have recorded an invalid view, so ignore it.
        if view.check().is_err() {
            return;
        }
        let known = self
            .storing
            .as_ref()
            .or(self.view.as_ref())
            .map_or(Epoch(0), |v| v.epoch);
        self.clear_foreign_view_refusal();
        if view.epoch < known {
            return;
        }
        if view.epoch == known && self.contradicts(&view) {
            self.conflict = Some(known);
            return;
        }
        if view.epoch > known {
            // Keep the loss record even if the sender omits it.
            let before = self.view.as_ref().and_then(|view| view.loss);
            view.loss = view.loss.max(before);
            self.await_nodes.clear();
            self.storing = Some(view.clone());
            self.outputs.push(Output::StoreView(view.clone()));
        }
        if view.primary == self.node {
            self.await_nodes.extend(await_nodes);
        }
        if previous_stopped {
            self.drop_previous_epoch_grants(view.epoch);
        }
        if view.epoch == known && self.storing.is_none() {
            self.refresh_primary();
        }
    }

    pub(super) fn on_view_stored(&mut self, epoch: Epoch) {
        // A later view arrived while this one was being stored; wait for that one.
        if self.storing.as_ref().map(|view| view.epoch) != Some(epoch) {
            return;
        }
        let Some(next) = self.storing.take() else {
            return;
        };
        if self.view.as_ref().map(|view| &view.primary) != Some(&next.primary) {
            self.clear_primary_refusal();
        }
        // A primary from that long ago could not check the log against later acknowledgements
        // (V11).
        self.log_confirmed &= self.log.last().epoch.next() >= next.epoch;
        self.eligibility = self.eligibility_for(&next);
        self.view = Some(next);
        self.view_stored_at = self.now;
        if !self.is_never_promoted() {
            self.take_role();
        }
    }

    /// Takes the role that the stored view assigns to this node.
    pub(super) fn take_role(&mut self) {
        let before = self.role_kind();
        let reads = if let Role::Primary(primary) = &mut self.role {
            primary.take_reads()
        } else {
            self.latencies = Latencies::new(self.timing.heartbeat);
            BTreeSet::new()
        };
        self.stop_streams();
        let leads = self
            .view
            .as_ref()
            .is_some_and(|view| view.primary == self.node);
        self.role = match &self.view {
            None => Role::Idle,
            Some(_) if leads && (!self.may_lead() || self.bars_primacy()) => Role::Idle,
            Some(_) if leads => Role::Primary(Box::new(self.new_primary(reads.clone()))),
            Some(_) => Role::Follower(Follower::new(self.now, self.timing.heartbeat)),
        };
        match &self.role {
            Role::Primary(_) => {
                self.log_confirmed = true;
                self.drop_connection();
                self.open_epoch();
                self.broadcast_view();
            }
            Role::Follower(_) => {
                self.refuse_reads(reads);
                self.follow();
            }
            Role::Subscriber(_) | Role::Idle => {
                self.refuse_reads(reads);
                self.drop_connection();
            }
        }
        let after = self.role_kind();
        if before != after {
            self.outputs.push(Output::Role(after));
        }
        self.answer_hellos();
    }

    /// Whether `view` differs from the view of the same epoch that is stored or being stored.
    fn contradicts(&self, view: &View) -> bool {
        let known = self.storing.as_ref().or(self.view.as_ref());
        known.is_some_and(|known| !known.agrees_with(view)) && !self.has(Mutant::ConflictIgnored)
    }

    pub(super) fn on_peer_view(&mut self, session: SessionId, view: View) {
        let epoch = view.epoch;
        let known = self.epoch();
        self.on_view(view, BTreeSet::new(), false);
        if self.connected == Some(session) && epoch <= known {
            self.on_not_primary();
        }
    }
}
