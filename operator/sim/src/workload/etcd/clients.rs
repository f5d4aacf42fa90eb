//! Key-value clients. Each sends one request at a time to the node behind the read-write Service,
//! which may be a deposed primary, or to any node for forwarding. Every response is checked against
//! the [`Checker`](super::checker::Checker).

use bytes::Bytes;
use standby_etcd::pb::etcdserverpb::RangeResponse;
use standby_etcd::state::Outcome;

use super::checker::Check;
use super::{Etcd, EtcdEvent};
use crate::invariants::Invariant;
use crate::time::{MS, SECOND, Time};
use crate::workload::{RequestError, keeps_connection};
use crate::world::{Event, ProcRef, World};

/// Number of distinct keys that clients use.
pub const KEYS: usize = 6;
/// How long a client waits for a response.
const REQUEST_TIMEOUT: Time = 5 * SECOND;
/// Delay before a client reconnects.
const RECONNECT_DELAY: Time = 150 * MS;

/// Identifies a client request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RequestId {
    pub client: usize,
    /// Unique across all clients.
    pub op: u64,
}

impl RequestId {
    /// Marks an entry that the node proposes itself, for which no client waits.
    pub const INTERNAL: Self = Self {
        client: usize::MAX,
        op: 0,
    };
}

/// An etcd operation.
#[derive(Clone, Debug, PartialEq)]
pub enum Operation {
    Put {
        key: Bytes,
        /// Unique, so that the write can be recognized in the log.
        value: u64,
        /// The lease to attach the key to, or 0.
        lease: i64,
    },
    Delete {
        key: Bytes,
    },
    /// A transaction that writes the key if its mod revision is `mod_revision`, and otherwise reads it.
    Swap {
        key: Bytes,
        mod_revision: i64,
        /// Unique, so that the write can be recognized in the log.
        value: u64,
    },
    Compact {
        /// The oldest revision to keep.
        revision: i64,
    },
    Grant {
        id: i64,
        /// In seconds.
        ttl: i64,
    },
    Revoke {
        id: i64,
    },
    KeepAlive {
        id: i64,
    },
    Range {
        key: Bytes,
        /// The end of the range; empty for a single key.
        end: Bytes,
        /// Any node may answer, with possibly stale data.
        serializable: bool,
    },
}

#[derive(Clone, Debug)]
pub struct Request {
    pub request_id: RequestId,
    pub operation: Operation,
}

/// The result of a request.
#[derive(Clone, Debug)]
#[allow(clippy::large_enum_variant, reason = "boxed in its event")]
pub enum Reply {
    Written(Outcome),
    Range(RangeResponse),
    /// The lease's new TTL in seconds, or 0 if it no longer exists.
    Renewed(i64),
    Failed(RequestError),
}

/// A reply in transit to a client.
#[derive(Clone, Debug)]
pub struct ClientResponse {
    pub request_id: RequestId,
    pub from: ProcRef,
    pub reply: Reply,
}

#[derive(Clone, Debug)]
struct Pending {
    op: u64,
    operation: Operation,
    invoked: Time,
    floor: i64,
}

#[derive(Clone, Debug, Default)]
pub struct Client {
    /// It uses the port that forwards.
    pub forwards: bool,
    connected: Option<ProcRef>,
    pending: Option<Pending>,
    lease: Option<(i64, i64)>,
    /// The mod revision of each key, as last seen by this client.
    known: [i64; KEYS],
}

impl Client {
    pub fn new(forwards: bool) -> Self {
        Self {
            forwards,
            ..Self::default()
        }
    }
}

/// The key with index `at`.
pub fn key(at: usize) -> Bytes {
    Bytes::from(format!("k{at}"))
}

fn key_number(key: &Bytes) -> usize {
    usize::from(key.last().copied().unwrap_or(b'0') - b'0')
}

impl World<Etcd> {
    /// Sends the client's next request, or connects it first.
    pub(super) fn client_step(&mut self, which: usize) {
        if self.clients.stopped || self.workload.clients[which].pending.is_some() {
            return;
        }
        let connected = self.workload.clients[which].connected;
        let Some(to) = connected.filter(|proc| self.proc(*proc).is_some()) else {
            return self.connect_client(which);
        };
        let operation = self.draw_operation(which);
        self.send_request(which, to, operation);
    }

    fn connect_client(&mut self, which: usize) {
        let reached = if self.workload.clients[which].forwards {
            self.any_node()
        } else {
            self.node_behind_service(which)
        };
        self.workload.clients[which].connected = reached;
        let after = match (reached, self.avoided_address(which)) {
            (Some(_), _) => MS,
            (None, Some(_)) => 5 * MS,
            (None, None) => RECONNECT_DELAY + self.rng.below(RECONNECT_DELAY),
        };
        self.schedule(after, Event::Client(which));
    }

    fn draw_operation(&mut self, which: usize) -> Operation {
        let at = self.rng.index(KEYS);
        if self.clients.deposed_primary.is_some() && keeps_connection(which) {
            return Operation::Range {
                key: key(at),
                end: Bytes::new(),
                serializable: false,
            };
        }
        let value = self.workload.next_op + 1;
        let client = &self.workload.clients[which];
        let lease = client.lease;
        let known = client.known[at];
        match self.rng.below(100) {
            0..34 => Operation::Put {
                key: key(at),
                value,
                lease: 0,
            },
            34..46 => Operation::Swap {
                key: key(at),
                mod_revision: known,
                value,
            },
            46..50 => Operation::Delete { key: key(at) },
            50..80 => Operation::Range {
                key: key(at),
                end: Bytes::new(),
                serializable: false,
            },
            80..88 => Operation::Range {
                key: key(0),
                end: Bytes::from_static(b"l"),
                serializable: self.rng.permille(300),
            },
            88..97 => match lease {
                None => Operation::Grant {
                    id: i64::try_from(value).expect("the value fits"),
                    ttl: i64::try_from(self.rng.between(2, 8)).expect("the value fits"),
                },
                Some((id, _)) if self.rng.permille(100) => Operation::Revoke { id },
                Some((id, _)) if self.rng.permille(300) => Operation::Put {
                    key: key(at),
                    value,
                    lease: id,
                },
                Some((id, _)) => Operation::KeepAlive { id },
            },
            97 => Operation::Compact {
                revision: (self.workload.checker.floor - 200).max(1),
            },
            _ => Operation::Put {
                key: key(at),
                value,
                lease: lease.map_or(0, |(id, _)| id),
            },
        }
    }

    /// Sends a put straight to `to`, and a linearizable read unless `to` uses leases and holds none.
    /// That read would trigger a heartbeat, and so change which leases are granted. Each request comes
    /// from a new client, so that pending requests do not hold it up. With forwarding, every node
    /// gets both.
    pub fn write_and_read(&mut self, to: ProcRef) {
        let put = Operation::Put {
            key: key(0),
            value: self.workload.next_op + 1,
            lease: 0,
        };
        let range = Operation::Range {
            key: key(0),
            end: Bytes::new(),
            serializable: false,
        };
        let reads = !self.profile.leases_reads(to.run)
            || self
                .proc(to)
                .is_some_and(|process| process.clock.at(self.now) < process.replica.read_lease());
        let forwards = self.profile.forwarding;
        for operation in std::iter::once(put).chain((reads || forwards).then_some(range)) {
            self.workload.clients.push(Client::new(forwards));
            self.send_request(self.workload.clients.len() - 1, to, operation);
        }
    }

    /// The number of requests that clients of forwarding are waiting for.
    pub fn forwarded_requests_pending(&self) -> usize {
        let is_waiting = |client: &&Client| client.forwards && client.pending.is_some();
        self.workload.clients.iter().filter(is_waiting).count()
    }

    fn send_request(&mut self, which: usize, to: ProcRef, operation: Operation) {
        self.workload.next_op += 1;
        let op = self.workload.next_op;
        let floor = self.workload.checker.floor;
        self.workload.checker.invoked(op, floor);
        self.report.requests += 1;
        let request_id = RequestId { client: which, op };
        // Serializable reads go to a random node.
        let serializable = matches!(
            operation,
            Operation::Range {
                serializable: true,
                ..
            }
        );
        let forwards = self.workload.clients[which].forwards;
        let to = if serializable {
            self.any_node().unwrap_or(to)
        } else if forwards && matches!(operation, Operation::KeepAlive { .. }) {
            // A follower passes it to the primary's client port.
            self.node_behind_service(which).unwrap_or(to)
        } else {
            to
        };
        self.workload.clients[which].pending = Some(Pending {
            op,
            operation: operation.clone(),
            invoked: self.now,
            floor,
        });
        self.schedule_etcd(REQUEST_TIMEOUT, EtcdEvent::Timeout(which, op));
        let site = self.client_site();
        let Some(host) = self.proc(to).map(|process| process.host) else {
            return;
        };
        if self.net.is_blocked(site, host) {
            return;
        }
        let after = self.net.latency(site, host, &mut self.rng);
        let request = Request {
            request_id,
            operation,
        };
        self.schedule_etcd(after, EtcdEvent::Request(to, Box::new(request)));
    }

    /// Sends a node's reply to the client.
    pub(super) fn respond(&mut self, from: ProcRef, request_id: RequestId, reply: Reply) {
        if request_id == RequestId::INTERNAL {
            return;
        }
        let site = self.client_site();
        let Some(host) = self.proc(from).map(|process| process.host) else {
            return;
        };
        if self.net.is_blocked(host, site) {
            return;
        }
        let after = self.net.latency(host, site, &mut self.rng);
        let response = ClientResponse {
            request_id,
            from,
            reply,
        };
        self.schedule_etcd(after, EtcdEvent::Response(Box::new(response)));
    }

    /// Fails a request with a connection reset, because the process that received it is gone.
    pub(super) fn reset(&mut self, from: ProcRef, request_id: RequestId) {
        let response = ClientResponse {
            request_id,
            from,
            reply: Reply::Failed(RequestError::Unknown),
        };
        let after = self.rng.between(MS, 5 * MS);
        self.schedule_etcd(after, EtcdEvent::Response(Box::new(response)));
    }

    /// Resets the connections to `proc` of the clients that are `affected`.
    pub(super) fn reset_clients(&mut self, proc: ProcRef, affected: fn(&Client) -> bool) {
        for which in 0..self.workload.clients.len() {
            let client = &mut self.workload.clients[which];
            if client.connected != Some(proc) || !affected(client) {
                continue;
            }
            client.connected = None;
            if let Some(op) = client.pending.as_ref().map(|pending| pending.op) {
                self.reset(proc, RequestId { client: which, op });
            }
        }
    }

    /// Abandons request `op` if it is still pending.
    pub(super) fn on_client_timeout(&mut self, which: usize, op: u64) {
        let client = &mut self.workload.clients[which];
        if client
            .pending
            .as_ref()
            .is_none_or(|pending| pending.op != op)
        {
            return;
        }
        client.pending = None;
        client.connected = None;
        client.lease = None;
        self.report.timed_out += 1;
        self.schedule(RECONNECT_DELAY, Event::Client(which));
    }

    /// Delivers a reply to its client.
    pub(super) fn on_client_response(&mut self, response: &ClientResponse) {
        let which = response.request_id.client;
        let client = &mut self.workload.clients[which];
        let op = client.pending.as_ref().map(|pending| pending.op);
        if op != Some(response.request_id.op) {
            return;
        }
        let pending = client.pending.take().expect("checked above");
        let mut after = self
            .rng
            .between(self.profile.think_time / 4, self.profile.think_time * 2);
        if self.clients.deposed_primary.is_some() {
            after = self.rng.between(MS, 8 * MS);
            if !keeps_connection(which) {
                self.workload.clients[which].connected = None;
            }
        }
        if let Reply::Failed(failure) = response.reply {
            self.workload.clients[which].connected = None;
            if failure == RequestError::Unknown {
                self.workload.clients[which].lease = None;
            }
            self.report.refused += 1;
            self.schedule(RECONNECT_DELAY, Event::Client(which));
            return;
        }
        self.schedule(after, Event::Client(which));
        self.check_reply(which, &pending, &response.reply);
    }

    fn check_reply(&mut self, which: usize, pending: &Pending, reply: &Reply) {
        self.report.answered += 1;
        let stale_reads_allowed = self.profile.allows_stale_reads();
        let check = match reply {
            Reply::Written(outcome) => {
                self.report.acknowledged += 1;
                self.track_write(which, pending, outcome);
                self.workload
                    .checker
                    .written(pending.op, pending.floor, outcome)
            }
            Reply::Range(response) => {
                self.report.reads += 1;
                if let Operation::Range {
                    key,
                    end,
                    serializable,
                } = &pending.operation
                {
                    let floor = if *serializable { 0 } else { pending.floor };
                    if end.is_empty() {
                        let seen = response.kvs.first().map_or(0, |kv| kv.mod_revision);
                        self.workload.clients[which].known[key_number(key)] = seen;
                    }
                    self.workload
                        .checker
                        .read(key, end, floor, *serializable, response)
                } else {
                    Check::Valid
                }
            }
            Reply::Renewed(ttl) => {
                if let Operation::KeepAlive { id } = pending.operation {
                    if *ttl == 0 {
                        self.workload.clients[which].lease = None;
                    } else {
                        self.workload.checker.renewed(id, pending.invoked, *ttl);
                    }
                }
                Check::Valid
            }
            Reply::Failed(_) => Check::Valid,
        };
        match check {
            Check::Valid => {}
            // Read leases are only safe while clock drift stays within the documented bound.
            Check::Stale(_) if stale_reads_allowed => self.report.stale_with_excessive_drift += 1,
            Check::Stale(problem) => {
                let text = format!("stale response to client {which}: {problem} ({pending:?})");
                self.violated(Invariant::NoStaleResponses, text);
            }
            Check::Incorrect(problem) => {
                let text = format!("client {which}: {problem} ({pending:?})");
                self.violated(Invariant::ResponsesMatchModel, text);
            }
        }
    }

    fn track_write(&mut self, which: usize, pending: &Pending, outcome: &Outcome) {
        let client = &mut self.workload.clients[which];
        match (&pending.operation, outcome) {
            (Operation::Grant { id, ttl }, Outcome::GrantLease(Ok(_))) => {
                client.lease = Some((*id, *ttl));
                self.workload.checker.renewed(*id, pending.invoked, *ttl);
            }
            (Operation::Revoke { .. }, _) => client.lease = None,
            (Operation::Put { lease, .. }, Outcome::Put(Err(_))) if *lease != 0 => {
                client.lease = None;
            }
            (Operation::Put { key, .. }, Outcome::Put(Ok(response))) => {
                let revision = response.header.as_ref().map_or(0, |header| header.revision);
                client.known[key_number(key)] = revision;
            }
            _ => {}
        }
    }
}
