//! Linearizable reads, answered under a lease or after a round trip to the lease grantors (V5).

use std::collections::BTreeSet;

use crate::ids::{Micros, NodeId};

use super::{Mutant, Output, ReadTicket, Replica, Role};

/// Minimum interval between heartbeats triggered by reads, regardless of the read rate.
const READ_HEARTBEAT_INTERVAL_MIN: Micros = Micros::from_millis(5);

impl Replica {
    /// Until when linearizable reads may be answered at the commit index without a round trip; zero
    /// if there is no lease (V5).
    #[must_use]
    pub fn read_lease(&self) -> Micros {
        let none = Micros(0);
        let (Role::Primary(primary), Some(grantors)) = (&self.role, self.grantors()) else {
            return none;
        };
        if !self.timing.leased_reads {
            return none;
        }
        let granted = |node| primary.leases.get(node).copied().unwrap_or(none);
        grantors
            .iter()
            .map(granted)
            .min()
            .unwrap_or(Micros(u64::MAX))
    }

    /// The nodes whose replies prove that this node is still primary; `None` if it may not serve
    /// reads.
    fn grantors(&self) -> Option<&BTreeSet<NodeId>> {
        let (Role::Primary(primary), Some(view)) = (&self.role, &self.view) else {
            return None;
        };
        let serves = !primary.stepped_down
            && self.storing.is_none()
            && !self.is_conflicted()
            && view.can_acknowledge()
            && primary.serving_since.is_some();
        serves.then_some(if self.has(Mutant::LeaseBySynchronousOnly) {
            &view.synchronous
        } else {
            &primary.wait_for
        })
    }

    pub(super) fn on_read(&mut self, ticket: ReadTicket) {
        self.hasten_heartbeat();
        match &mut self.role {
            Role::Primary(primary) if !primary.stepped_down => {
                primary.reads.insert(ticket, primary.heartbeat_sequence);
            }
            _ => self.outputs.push(Output::ReadRefused(ticket)),
        }
    }

    /// Sends the next heartbeat early if a read needs its reply.
    pub(super) fn hasten_heartbeat(&mut self) {
        if self.now >= self.read_lease()
            && let Role::Primary(primary) = &mut self.role
            && !primary.stepped_down
        {
            let soon = primary.heartbeat_sent.plus(READ_HEARTBEAT_INTERVAL_MIN);
            primary.heartbeat_due = primary.heartbeat_due.min(soon);
        }
    }

    /// Releases the reads whose primacy is proven. A node that replies to a heartbeat has stored no
    /// later view, so the reply covers every read that arrived before the heartbeat was sent,
    /// however long it took. This matters on links where the round trip exceeds the lease.
    pub(super) fn answer_reads(&mut self) {
        let Some(grantors) = self.grantors() else {
            return;
        };
        let Role::Primary(primary) = &self.role else {
            return;
        };
        let answered = |node| primary.answered.get(node).copied().unwrap_or(0);
        let proven = grantors.iter().map(answered).min();
        let proven = proven.filter(|_| self.now >= self.read_lease());
        let commit = self.commit;
        let Role::Primary(primary) = &mut self.role else {
            return;
        };
        // Later reads need later heartbeats, so stop at the first read that must wait.
        while let Some(read) = primary.reads.first_entry() {
            if proven.is_some_and(|proven| proven <= *read.get()) {
                break;
            }
            let (ticket, _) = read.remove_entry();
            self.outputs.push(Output::ReadReady(ticket, commit));
        }
        self.answer_forwarded_reads(proven);
    }
}
