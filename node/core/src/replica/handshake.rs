//! The primary's side of the handshake. A follower's `Hello` is answered with the current view, a
//! `Welcome` at the last common position, a snapshot, or a rejection (V6, V11).

use std::collections::BTreeSet;

use crate::detect::Detector;
use crate::entry::Position;
use crate::ids::{Epoch, Index, NodeId};
use crate::message::{Hello, Message, RejectReason};

use super::primary::Peer;
use super::{Mutant, Output, RefusalReason, Replica, Role, SessionId};

impl Replica {
    pub(super) fn on_hello(&mut self, session: SessionId, hello: Hello) {
        if hello.cluster_id != self.cluster_id {
            self.reject(session, RejectReason::ForeignCluster);
            return;
        }
        if let Some(view) = &hello.view {
            self.on_view(view.clone(), BTreeSet::new(), false);
        }
        self.accepted.insert(session, Some(hello));
        self.answer_hello(session);
    }

    /// Answers every `Hello` that arrived before this node took its current role.
    pub(super) fn answer_hellos(&mut self) {
        let waiting: Vec<_> = self.accepted.keys().copied().collect();
        for session in waiting {
            self.answer_hello(session);
        }
    }

    fn answer_hello(&mut self, session: SessionId) {
        let Some(Some(hello)) = self.accepted.get(&session) else {
            return;
        };
        // The reply is deferred until the new view is stored.
        if self.storing.is_some() {
            return;
        }
        let Some(view) = &self.view else { return };
        let theirs = hello.view.as_ref().map_or(Epoch(0), |v| v.epoch);
        if !matches!(self.role, Role::Primary(_)) || theirs < view.epoch {
            let reply = Message::ViewIs(view.clone());
            self.outputs.push(Output::Send(session, reply));
            return;
        }
        let hello = hello.clone();
        self.accepted.insert(session, None);
        self.welcome(session, &hello);
    }

    fn welcome(&mut self, session: SessionId, hello: &Hello) {
        let epoch = self.epoch();
        let start = self.log.outline().common(&hello.log);
        if self.lost_acknowledged(hello) || hello.damaged {
            self.mark_rolled_back(&hello.node);
            self.reject(session, RejectReason::RolledBack);
            return;
        }
        if start.is_none() && self.commit < hello.commit {
            // A snapshot would roll the follower back. If this node had every committed entry, the
            // logs would have a common position.
            self.reject(session, RejectReason::LacksCommitted);
            return;
        }
        if self.lost_own_commits(hello) {
            self.outputs.push(Output::Close(session));
            self.discard_forked_log();
            return;
        }
        let attempt = hello.attempt;
        let peer = Peer {
            node: hello.node.clone(),
            durable: Index(0),
            detector: Detector::new(self.now, self.timing.heartbeat),
            in_snapshot: start.is_none(),
            confirmation: 0,
            limit: (Index(0), Index(0)),
        };
        if let Some(start) = start {
            let welcome = Message::Welcome {
                epoch,
                start,
                attempt,
                leases: self.leases(),
            };
            self.outputs.push(Output::Send(session, welcome));
            self.outputs.push(Output::Stream {
                session,
                epoch,
                start,
            });
        } else {
            let follows = Message::SnapshotFollows { epoch, attempt };
            self.outputs.push(Output::Send(session, follows));
            self.outputs.push(Output::SendSnapshot {
                session,
                at_least: hello.commit,
            });
        }
        if let Role::Primary(primary) = &mut self.role {
            // Keep one connection per node, and close the older one. "Older" only reflects the
            // order in which the handshakes were read, so the follower may still be using it. Left
            // open, it would stall the follower, and with it every write.
            let same = |(other, known): (&SessionId, &Peer)| {
                (known.node == peer.node && *other != session).then_some(*other)
            };
            let replaced: Vec<_> = primary.peers.iter().filter_map(same).collect();
            for other in replaced {
                primary.peers.remove(&other);
                self.outputs.push(Output::StopStream(other));
                self.outputs.push(Output::Close(other));
            }
            primary.peers.insert(session, peer);
        }
        self.extend_limits();
    }

    /// Whether the follower's log lacks entries that it must have acknowledged (V11). Compares
    /// epochs as well as indexes, because a divergent tail can have the same length.
    fn lost_acknowledged(&self, hello: &Hello) -> bool {
        let is_missing = |position: Position| {
            let released = hello.log.base.index > position.index;
            !released && hello.log.epoch_at(position.index) != Some(position.epoch)
        };
        let seen = self.acknowledged.get(&hello.node).copied();
        // Besides the acknowledgements that this run saw: a complete node has every acknowledged
        // write of every epoch, so it must have everything committed here. This also holds after a
        // restart or a promotion, with no extra stored state.
        let recorded = self
            .view
            .as_ref()
            .is_some_and(|view| view.complete.contains(&hello.node));
        // A view that names the node may already be recorded but not yet received.
        let reported = matches!(&self.role, Role::Primary(it) if it.complete.contains(&hello.node));
        let complete = (recorded || reported)
            && !self.has(Mutant::CompleteNodeUnchecked)
            && !self.has(Mutant::AcknowledgedForgotten);
        let committed = self.log.position_at(self.commit).filter(|_| complete);
        seen.is_some_and(is_missing) || committed.is_some_and(is_missing)
    }

    /// Whether a follower has committed more in this epoch than its primary. That means the
    /// primary's machine was rolled back together with its memory (V11), and epoch and index cannot
    /// distinguish its new entries from the lost ones. A primary that runs alone is exempt: it may
    /// since have acknowledged writes that no other node has.
    fn lost_own_commits(&self, hello: &Hello) -> bool {
        let view = self.view.as_ref().zip(hello.view.as_ref());
        view.is_some_and(|(view, theirs)| {
            view.agrees_with(theirs)
                && !view.alone
                && hello.commit > self.commit
                && hello.log.epoch_at(hello.commit) == Some(view.epoch)
        })
    }

    fn discard_forked_log(&mut self) {
        self.set_refusal(RefusalReason::RolledBack);
        self.take_role();
        // Truncate first, so that a crash during the discard leaves no entries that only appear to
        // match.
        if self.commit < self.log.last().index {
            self.log.truncate_after(self.commit);
            self.outputs.push(Output::Truncate(self.commit));
        }
        self.outputs.push(Output::Discard);
    }

    fn mark_rolled_back(&mut self, node: &NodeId) {
        if let Role::Primary(primary) = &mut self.role {
            primary.rolled_back.insert(node.clone());
        }
    }

    fn reject(&mut self, session: SessionId, reason: RejectReason) {
        self.outputs
            .push(Output::Send(session, Message::Reject(reason)));
        self.outputs.push(Output::Close(session));
    }

    pub(super) fn stop_streams(&mut self) {
        if let Role::Primary(primary) = &self.role {
            self.outputs
                .extend(primary.peers.keys().map(|s| Output::StopStream(*s)));
        }
    }

    pub(super) fn remove_peer(&mut self, session: SessionId) {
        if let Role::Primary(primary) = &mut self.role {
            primary.peers.remove(&session);
            primary.inbox.disconnect(session);
        }
    }
}
