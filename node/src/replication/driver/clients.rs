//! Commands and reads of clients on their way to the core: taken together, refused where nothing would come
//! of them, and forgotten when nobody waits for the answer any more.

use std::sync::atomic::Ordering;

use standby_core::replica::ReadTicket;
use standby_core::{Epoch, Micros};
use standby_interface::ReplicationError;
use tokio::sync::oneshot;

use super::Driver;
use crate::limits::{FORGET_EVERY_MS, GROUPS_UNDER_WAY};
use crate::replication::Proposal;

impl<O: Send + 'static> Driver<O> {
    /// Proposes what waits, unless enough is on its way to the disk: what comes meanwhile then goes
    /// together.
    pub(super) fn propose(&mut self) {
        let durable = self.parts.replica.log().durable();
        while self.under_way.pop_front_if(|end| *end <= durable).is_some() {}
        let replica = &self.parts.replica;
        let accepted = replica.accepts_proposals() && !replica.gives_way();
        if !accepted || self.under_way.len() < GROUPS_UNDER_WAY {
            self.propose_all();
        }
    }

    fn propose_all(&mut self) {
        let mut proposals = self.parts.proposals.take();
        // Who gave up comes again: it would be written twice.
        proposals.retain(|(_, reply)| !reply.is_closed());
        if proposals.is_empty() {
            return;
        }
        if self.parts.replica.gives_way() {
            return refuse(proposals, &ReplicationError::NotPrimary);
        }
        let disk_bytes = self.parts.shared.disk_total.load(Ordering::Relaxed);
        if !self.pending.has_room(disk_bytes) {
            return refuse(proposals, &ReplicationError::Overloaded);
        }
        let now = self.parts.clock.now();
        let payloads = proposals.iter().map(|(payload, _)| payload.clone());
        match self.parts.replica.propose(now, payloads.collect()) {
            Ok(first) => {
                let mut index = first;
                for (payload, reply) in proposals {
                    self.pending.push(index, payload.len(), reply);
                    index = index.next();
                }
                self.under_way
                    .push_back(self.parts.replica.log().last().index);
            }
            Err(_) => refuse(proposals, &ReplicationError::NotPrimary),
        }
    }

    /// Nobody is refused for a planned move: who comes from now on waits, and who came before is written
    /// (V8: the synchronous node gets everything).
    pub(super) fn before_stepping_down(&mut self, epoch: Epoch) {
        let replica = &self.parts.replica;
        if replica.accepts_proposals() && replica.epoch() == epoch {
            (self.parts.hold_clients)();
            self.propose_all();
        }
    }

    /// Another is primary, and this node has only not stored that yet, for which its disk may take for ever:
    /// whoever waits here is better there.
    pub(super) fn let_clients_go(&mut self) {
        self.pending.refuse_all(&ReplicationError::RoleLost);
        for reply in std::mem::take(&mut self.reads).into_values() {
            // A client that has gone does not need the answer.
            let _ = reply.send(Err(ReplicationError::RoleLost));
        }
    }

    pub(super) fn read(
        &mut self,
        reply: oneshot::Sender<Result<(), ReplicationError>>,
    ) -> ReadTicket {
        self.next_ticket += 1;
        let ticket = ReadTicket(self.next_ticket);
        self.reads.insert(ticket, reply);
        ticket
    }

    /// Forgets whom nobody waits for any more. What enters is bounded by how many wait at once: without this
    /// a disk that hangs would let what they left behind grow without end.
    pub(super) fn forget_who_gave_up(&mut self) {
        let now = self.parts.clock.now();
        if now < self.forget_due {
            return;
        }
        self.forget_due = now.plus(Micros::from_millis(FORGET_EVERY_MS));
        self.reads.retain(|_, reply| !reply.is_closed());
        self.parts.proposals.forget_who_gave_up();
    }
}

/// Refuses commands before anything of them is written.
fn refuse<O>(proposals: Vec<Proposal<O>>, refusal: &ReplicationError) {
    for (_, reply) in proposals {
        // A client that has gone does not need the answer.
        let _ = reply.send(Err(refusal.clone()));
    }
}
