//! Connects a follower to its primary, and asks peers for a later view while the primary is
//! unreachable (V9).

use standby_core::NodeId;
use standby_core::replica::{Input, SessionId};

use super::{Event, NodeEvent, ProcRef, World};
use crate::net::{ConnId, End};
use crate::time::{MS, SECOND, Time};
use crate::workload::Workload;

/// Initial reconnect backoff.
const REDIAL_MIN: Time = 10 * MS;
/// Maximum reconnect backoff.
const REDIAL_MAX: Time = 200 * MS;
const CONNECT_TIMEOUT: Time = 500 * MS;
/// How long the primary must be unreachable before a node asks its peers for a view.
const VIEW_QUERY_AFTER: Time = 2 * SECOND;

impl<W: Workload> World<W> {
    /// Handles a closed connection, and reconnects if it led to the primary.
    pub fn node_lost_connection(&mut self, proc: ProcRef, conn: ConnId) {
        let Some(process) = self.proc_mut(proc) else {
            return;
        };
        if let Some(at) = process.controls.iter().position(|known| *known == conn) {
            process.controls.swap_remove(at);
            return;
        }
        process.forget_receiver(conn);
        let was_primary_link = process.outgoing == Some(conn);
        if was_primary_link {
            process.outgoing = None;
            process.redial = REDIAL_MIN;
        }
        self.source_lost(proc, conn);
        self.step(proc, Input::Closed(SessionId(conn)));
        if was_primary_link {
            self.schedule_dial(proc, REDIAL_MIN);
        }
    }

    pub(super) fn follow(&mut self, proc: ProcRef, target: Option<NodeId>) {
        let Some(process) = self.proc_mut(proc) else {
            return;
        };
        if process.follow == target {
            return;
        }
        process.follow = target;
        process.follow_changes += 1;
        process.dialing = false;
        process.redial = REDIAL_MIN;
        if let Some(session) = process.outgoing.take() {
            self.close_session(proc, session);
        }
        self.schedule_dial(proc, 0);
    }

    pub(super) fn schedule_dial(&mut self, proc: ProcRef, after: Time) {
        let Some(process) = self.proc_mut(proc) else {
            return;
        };
        if process.follow.is_none() || process.outgoing.is_some() || process.dialing {
            return;
        }
        process.dialing = true;
        let dial = NodeEvent::Dial(process.follow_changes);
        self.schedule(after, Event::Node(proc, dial));
    }

    pub(super) fn dial(&mut self, proc: ProcRef) {
        let Some(process) = self.proc_mut(proc) else {
            return;
        };
        process.dialing = false;
        let (from, changes) = (process.host, process.follow_changes);
        let address = process.follow.as_ref().and_then(|target| {
            let known = process.peers.iter().find(|(name, _)| *name == target.name);
            known.map(|(_, ip)| *ip)
        });
        // A later push may bring the address.
        let Some(ip) = address else {
            return self.schedule_dial(proc, REDIAL_MAX);
        };
        let Some(host) = self.hosts.of_address(ip) else {
            return self.schedule_dial(proc, CONNECT_TIMEOUT);
        };
        if !self.net.reaches(from, host) {
            return self.schedule_dial(proc, CONNECT_TIMEOUT);
        }
        let outbound = self.net.latency(from, host, &mut self.rng);
        let inbound = self.net.latency(host, from, &mut self.rng);
        if let Some(process) = self.proc_mut(proc) {
            process.dialing = true;
        }
        self.schedule(
            outbound + inbound,
            Event::Node(proc, NodeEvent::Dialed(changes, host)),
        );
    }

    pub(super) fn dialed(&mut self, proc: ProcRef, host: usize) {
        let Some(process) = self.proc_mut(proc) else {
            return;
        };
        process.dialing = false;
        let from = process.host;
        let wanted = process.follow.clone();
        let known = wanted.as_ref().and_then(|target| {
            let known = process.peers.iter().find(|(name, _)| *name == target.name);
            known.map(|(_, ip)| *ip)
        });
        if wanted.is_some() && known.is_none() {
            return self.schedule_dial(proc, REDIAL_MAX);
        }
        let (Some(wanted), Some(ip), None) = (wanted, known, process.outgoing) else {
            return;
        };
        if !self.net.reaches(from, host) || self.hosts.of_address(ip) != Some(host) {
            return self.schedule_dial(proc, CONNECT_TIMEOUT);
        }
        let found = self
            .running()
            .find(|(_, process)| process.ip == ip)
            .map(|(found, process)| {
                (
                    found,
                    process.node.name == wanted.name,
                    process.paused_until,
                )
            });
        match found {
            None => {
                let pause = self.next_redial_delay(proc);
                self.step(proc, Input::ConnectRefused);
                self.schedule_dial(proc, pause);
            }
            // Another pod has the address, or the peer is paused and does not complete the
            // handshake.
            Some((_, named, paused)) if !named || paused > self.now => {
                self.schedule_dial(proc, CONNECT_TIMEOUT);
            }
            Some((peer, ..)) => {
                let id = self.connect(End::Node(proc), End::Node(peer));
                if let Some(process) = self.proc_mut(proc) {
                    process.outgoing = Some(id);
                    process.redial = REDIAL_MIN;
                }
                self.step(peer, Input::Accepted(SessionId(id)));
                self.step(proc, Input::Connected(SessionId(id)));
            }
        }
    }

    pub(super) fn next_redial_delay(&mut self, proc: ProcRef) -> Time {
        let Some(process) = self.proc_mut(proc) else {
            return REDIAL_MAX;
        };
        process.redial = (process.redial * 2).min(REDIAL_MAX);
        process.redial
    }

    /// Exchanges views with the next peer while the primary is unreachable (V9).
    pub(super) fn query_peer_view(&mut self, proc: ProcRef) {
        let now = self.now;
        let Some(process) = self.proc_mut(proc) else {
            return;
        };
        let Some(since) = process.primary_unreachable_since else {
            return;
        };
        if now < since + VIEW_QUERY_AFTER || process.peers.is_empty() || process.never_promoted {
            return;
        }
        process.next_peer += 1;
        let at = process.next_peer % process.peers.len();
        let (name, ip) = process.peers[at].clone();
        let from = process.host;
        let me = process.node.name.clone();
        let own_view = process.replica.view().cloned();
        if name == me
            || own_view
                .as_ref()
                .is_some_and(|view| view.primary.name == name)
        {
            return;
        }
        let found = self
            .running()
            .find(|(_, process)| process.ip == ip && process.paused_until <= now)
            .map(|(found, process)| (found, process.host, process.replica.view().cloned()));
        let Some((peer, host, peer_view)) = found else {
            return;
        };
        if !self.net.reaches(from, host) {
            return;
        }
        let outbound = self.net.latency(from, host, &mut self.rng);
        if let Some(view) = own_view {
            self.schedule(outbound, Event::PeerView(peer, Box::new(view)));
        }
        if let Some(view) = peer_view {
            self.schedule(2 * outbound, Event::PeerView(proc, Box::new(view)));
        }
    }

    /// Passes a view to the replication core.
    pub(super) fn on_peer_view(&mut self, proc: ProcRef, view: standby_core::View) {
        self.step(
            proc,
            Input::View {
                view,
                await_nodes: std::collections::BTreeSet::new(),
                previous_stopped: false,
            },
        );
    }
}
