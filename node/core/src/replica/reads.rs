//! Linearizable reads, answered under a lease or after a round trip to the lease grantors (V5).
//!
//! The round trip is a heartbeat. Each grantor has at most one in flight for reads, and the reads that
//! arrive meanwhile share the next. The periodic heartbeat replaces one that is never answered.

use std::collections::BTreeSet;

use crate::ids::{Index, Micros, NodeId};

use super::{Mutant, Output, ReadTicket, Replica, Role};

/// A read that awaits proof of primacy.
#[derive(Clone, Copy, Debug)]
pub(super) struct PendingRead {
    /// The last heartbeat sent before it arrived.
    pub heartbeat: u64,
    /// What it must see. This is fixed on arrival, so that the state catches up during the round trip.
    pub index: Index,
}

impl Replica {
    /// Until when linearizable reads may be answered at the commit index without a round trip; zero
    /// if there is no lease (V5). A primary without grantors cannot be replaced, and needs no clock.
    #[must_use]
    pub fn read_lease(&self) -> Micros {
        let none = Micros(0);
        let (Role::Primary(primary), Some(grantors)) = (&self.role, self.grantors()) else {
            return none;
        };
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
        match &mut self.role {
            Role::Primary(primary) if !primary.stepped_down => {
                let read = PendingRead {
                    heartbeat: primary.heartbeat_sequence,
                    // The writes of earlier epochs precede the opening entry (V6).
                    index: self.commit.max(primary.open_index),
                };
                primary.reads.insert(ticket, read);
            }
            _ => self.outputs.push(Output::ReadRefused(ticket)),
        }
    }

    /// Drops the reads whose clients are gone. Without a standby, they would accumulate.
    pub fn retain_reads(&mut self, is_awaited: impl Fn(ReadTicket) -> bool) {
        if let Role::Primary(primary) = &mut self.role {
            primary.reads.retain(|ticket, _| is_awaited(*ticket));
        }
        self.outbox.retain_reads(is_awaited);
    }

    /// Sends a heartbeat to each grantor whose reply a read needs, unless it still owes one.
    pub(super) fn confirm_reads(&mut self) {
        let Role::Primary(primary) = &mut self.role else {
            return;
        };
        let own = primary.reads.values().next_back();
        let forwarded = primary.inbox.reads.values().map(|read| read.heartbeat);
        let Some(newest) = forwarded.chain(own.map(|read| read.heartbeat)).max() else {
            return;
        };
        let mut sessions = Vec::new();
        for (session, peer) in &mut primary.peers {
            let answered = primary.answered.get(&peer.node).copied().unwrap_or(0);
            let is_needed = primary.wait_for.contains(&peer.node) && answered <= newest;
            if is_needed && answered >= peer.confirmation {
                peer.confirmation = primary.heartbeat_sequence + 1;
                sessions.push(*session);
            }
        }
        if !sessions.is_empty() {
            self.send_heartbeat(&sessions);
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
        let Role::Primary(primary) = &mut self.role else {
            return;
        };
        // Later reads need later heartbeats, so stop at the first read that must wait.
        while let Some(read) = primary.reads.first_entry() {
            if proven.is_some_and(|proven| proven <= read.get().heartbeat) {
                break;
            }
            let (ticket, read) = read.remove_entry();
            self.outputs.push(Output::ReadReady(ticket, read.index));
        }
        self.answer_forwarded_reads(proven);
    }
}
