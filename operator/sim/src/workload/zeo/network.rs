//! Client connections. Messages arrive in order, and after one is lost none follows it: the client
//! times out, and the node's keepalive notices.

use super::messages::{ConnectionId, Request, Response};
use super::{Zeo, ZeoEvent};
use crate::time::{MS, SECOND, Time};
use crate::world::{Event, ProcRef, World};

/// How long a client waits for a response. A stock client would wait until TCP times out.
const CALL_TIMEOUT: Time = 5 * SECOND;
/// How long a node takes to notice that a client has vanished.
const KEEPALIVE_TIMEOUT: Time = 3 * SECOND;

/// A client's connection.
pub struct Link {
    pub id: ConnectionId,
    node: ProcRef,
    host: usize,
    /// Arrival time of the last message to the client.
    arrives: Time,
    /// A message to the client was lost.
    broken: bool,
    /// The deadline of the call in progress.
    pub deadline: Option<Time>,
}

impl World<Zeo> {
    pub(super) fn open_link(&mut self, client: usize, node: ProcRef) {
        let host = self.proc(node).expect("the node is running").host;
        self.workload.connections += 1;
        self.workload.clients[client].link = Some(Link {
            id: self.workload.connections,
            node,
            host,
            arrives: self.now,
            broken: false,
            deadline: None,
        });
    }

    pub(super) fn call_node(&mut self, client: usize, request: Request) {
        let site = self.client_site();
        let deadline = self.now + CALL_TIMEOUT;
        let Some(link) = &mut self.workload.clients[client].link else {
            return;
        };
        link.deadline = Some(deadline);
        let id = link.id;
        let node = link.node;
        let host = link.host;
        self.report.requests += 1;
        self.schedule_at(
            deadline,
            Event::Workload(ZeoEvent::Timeout(client, deadline)),
        );
        if !self.net.is_blocked(site, host) {
            let after = self.net.latency(site, host, &mut self.rng);
            self.schedule(after, Event::Workload(ZeoEvent::Request(node, id, request)));
        }
    }

    /// Closes a client's connection, if it has one.
    pub(super) fn close_link(&mut self, client: usize) {
        let Some(link) = self.workload.clients[client].link.take() else {
            return;
        };
        let blocked = self.net.is_blocked(self.client_site(), link.host);
        let after = if blocked { KEEPALIVE_TIMEOUT } else { MS };
        let close = ZeoEvent::Request(link.node, link.id, Request::Close);
        self.schedule(after, Event::Workload(close));
    }

    /// The client that still has this connection.
    pub(super) fn client_of(&self, id: ConnectionId) -> Option<usize> {
        let mut clients = self.workload.clients.iter();
        clients.position(|client| client.link.as_ref().is_some_and(|link| link.id == id))
    }

    pub(super) fn send_to_client(&mut self, id: ConnectionId, response: Response) {
        let site = self.client_site();
        let client = self.client_of(id);
        let Some(link) = client.and_then(|at| self.workload.clients[at].link.as_mut()) else {
            return;
        };
        link.broken |= self.net.is_blocked(link.host, site);
        if link.broken {
            return;
        }
        let latency = self.net.latency(link.host, site, &mut self.rng);
        // Events with equal times can be reordered when a paused process resumes.
        link.arrives = (link.arrives + 1).max(self.now + latency);
        let at = link.arrives;
        self.schedule_at(at, Event::Workload(ZeoEvent::Response(id, response)));
    }
}
