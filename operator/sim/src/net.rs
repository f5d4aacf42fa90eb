//! The simulated network. A site is a host, the API server or the clients. Connections behave like
//! TCP: packets arrive in order, and are retransmitted while a link is partitioned or lossy.

use std::collections::{BTreeMap, VecDeque};

use crate::profile::Profile;
use crate::rng::Rng;
use crate::time::{MS, SECOND, Time};
use crate::workload::Workload;
use crate::world::{Event, Packet, ProcRef, World};

/// Identifies a connection. Also used as the replication core's session ID.
pub type ConnId = u64;

/// How long a packet is retransmitted before the connection times out.
const CONNECTION_TIMEOUT: Time = 15 * SECOND;
/// Initial retransmission backoff.
const RETRANSMIT_MIN: Time = 200 * MS;
/// Maximum retransmission backoff.
const RETRANSMIT_MAX: Time = 3 * SECOND;

/// One end of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum End {
    /// A node process.
    Node(ProcRef),
    /// An operator process.
    Operator {
        /// Index of the operator replica.
        which: usize,
        /// Distinguishes the successive processes of that replica.
        run: u64,
    },
}

/// A connection. Each array is indexed by side: 0 dialed, 1 accepted.
#[derive(Debug)]
pub struct Conn {
    pub ends: [End; 2],
    sites: [usize; 2],
    arrives: [Time; 2],
    held: [VecDeque<Packet>; 2],
    pause: [Time; 2],
    blocked: [Option<Time>; 2],
    closed: [bool; 2],
    /// A connection reset is in transit.
    refused: bool,
}

/// All links and connections.
#[derive(Debug)]
pub struct Network {
    sites: usize,
    blocked_links: Vec<bool>,
    loss: Vec<u16>,
    slow: Vec<Time>,
    /// Sites below this index are hosts. Packets between two hosts take at least `distance`.
    hosts: usize,
    distance: Time,
    /// The group of each site, and its distance from the home. The API server is at home.
    locations: Vec<Option<(usize, Time)>>,
    /// The groups that are partitioned from everything but the clients.
    cut_off: Vec<bool>,
    /// Sites without power, which neither send nor receive.
    pub powered_off: Vec<bool>,
    /// Connections that are open, or not yet known to be dead.
    pub conns: BTreeMap<ConnId, Conn>,
    next: ConnId,
}

impl Network {
    /// A fully connected network of the hosts, the API server and the clients.
    pub fn new(profile: &Profile) -> Self {
        let sites = profile.hosts + 2;
        let location = |site| {
            profile
                .group_at(site)
                .map(|at| (at, profile.groups[at].distance))
        };
        Self {
            hosts: profile.hosts,
            distance: profile.distance,
            locations: (0..sites).map(location).collect(),
            cut_off: vec![false; profile.groups.len()],
            sites,
            blocked_links: vec![false; sites * sites],
            loss: vec![0; sites * sites],
            slow: vec![0; sites * sites],
            powered_off: vec![false; sites],
            conns: BTreeMap::new(),
            next: 0,
        }
    }

    fn at(&self, from: usize, to: usize) -> usize {
        from * self.sites + to
    }

    /// Whether packets from `from` to `to` are dropped. A site with power always reaches itself.
    pub fn is_blocked(&self, from: usize, to: usize) -> bool {
        self.powered_off[from]
            || self.powered_off[to]
            || (from != to && self.blocked_links[self.at(from, to)])
            || self
                .remote_ends(from, to)
                .any(|(group, _)| self.cut_off[group])
    }

    /// The groups whose wide-area link a packet crosses. Clients exist in every location.
    fn remote_ends(&self, from: usize, to: usize) -> impl Iterator<Item = (usize, Time)> {
        let ends = [self.locations[from], self.locations[to]];
        let crosses = ends[0] != ends[1] && from.max(to) <= self.hosts;
        ends.into_iter().flatten().filter(move |_| crosses)
    }

    /// Whether a group is partitioned.
    pub fn is_cut_off(&self, group: usize) -> bool {
        self.cut_off[group]
    }

    /// Partitions or reconnects a group.
    pub fn set_cut_off(&mut self, group: usize, cut_off: bool) {
        self.cut_off[group] = cut_off;
    }

    /// Whether packets pass in both directions.
    pub fn reaches(&self, one: usize, other: usize) -> bool {
        !self.is_blocked(one, other) && !self.is_blocked(other, one)
    }

    /// Blocks or unblocks one direction of a link.
    pub fn set_blocked(&mut self, from: usize, to: usize, blocked_links: bool) {
        let at = self.at(from, to);
        self.blocked_links[at] = blocked_links;
    }

    /// Sets the packet loss rate in one direction.
    pub fn set_loss(&mut self, from: usize, to: usize, of_ten_thousand: u16) {
        let at = self.at(from, to);
        self.loss[at] = of_ten_thousand;
    }

    /// Sets the maximum extra latency in one direction.
    pub fn set_slow(&mut self, from: usize, to: usize, extra: Time) {
        let at = self.at(from, to);
        self.slow[at] = extra;
    }

    /// Clears all link faults.
    pub fn heal(&mut self) {
        self.blocked_links.fill(false);
        self.cut_off.fill(false);
        self.loss.fill(0);
        self.slow.fill(0);
    }

    /// Draws whether a packet is lost.
    pub fn loses(&self, from: usize, to: usize, rng: &mut Rng) -> bool {
        let loss = self.loss[self.at(from, to)];
        loss > 0 && rng.below(10_000) < u64::from(loss)
    }

    /// Draws the latency of a packet.
    pub fn latency(&self, from: usize, to: usize, rng: &mut Rng) -> Time {
        let base = if from == to {
            rng.between(20, 80)
        } else {
            rng.between(80, 600)
        };
        let late = if rng.permille(3) {
            rng.below(20 * MS)
        } else {
            0
        };
        let slow = self.slow[self.at(from, to)];
        let far = from != to && from < self.hosts && to < self.hosts;
        let remote: Time = self.remote_ends(from, to).map(|(_, time)| time).sum();
        let distance = remote.max(if far { self.distance } else { 0 });
        base + distance + late + if slow > 0 { rng.below(slow) } else { 0 }
    }
}

impl<W: Workload> World<W> {
    /// The site of a connection's end, or `None` if its process has exited.
    pub fn site_of(&self, end: End) -> Option<usize> {
        match end {
            End::Node(proc) => self.proc(proc).map(|process| process.host),
            End::Operator { which, run } => {
                let operator = &self.operators[which];
                (operator.up && operator.run == run).then_some(operator.host)
            }
        }
    }

    /// Opens a connection between two running processes.
    pub fn connect(&mut self, from: End, to: End) -> ConnId {
        let site = |end| self.site_of(end).expect("both processes are running");
        let sites = [site(from), site(to)];
        self.net.next += 1;
        let id = self.net.next;
        let conn = Conn {
            ends: [from, to],
            sites,
            arrives: [self.now; 2],
            held: [VecDeque::new(), VecDeque::new()],
            pause: [RETRANSMIT_MIN; 2],
            blocked: [None; 2],
            closed: [false; 2],
            refused: false,
        };
        self.net.conns.insert(id, conn);
        id
    }

    /// Sends a packet from one side of a connection.
    pub fn send(&mut self, id: ConnId, side: usize, packet: Packet) {
        let Some(conn) = self.net.conns.get_mut(&id) else {
            return;
        };
        if conn.closed[side] {
            return;
        }
        conn.held[side].push_back(packet);
        if conn.blocked[side].is_none() {
            self.transmit(id, side);
        }
    }

    /// Transmits all queued packets, or schedules a retransmission.
    fn transmit(&mut self, id: ConnId, side: usize) {
        let Some(conn) = self.net.conns.get(&id) else {
            return;
        };
        let from = conn.sites[side];
        let to = conn.sites[1 - side];
        let lost = self.net.is_blocked(from, to) || self.net.loses(from, to, &mut self.rng);
        if lost {
            self.schedule_retransmit(id, side);
            return;
        }
        loop {
            let latency = self.net.latency(from, to, &mut self.rng);
            let conn = self.net.conns.get_mut(&id).expect("checked above");
            conn.blocked[side] = None;
            conn.pause[side] = RETRANSMIT_MIN;
            let Some(packet) = conn.held[side].pop_front() else {
                return;
            };
            let at = (self.now + latency).max(conn.arrives[side]);
            conn.arrives[side] = at;
            let event = Event::Deliver {
                conn: id,
                side,
                packet: Box::new(packet),
            };
            self.schedule_at(at, event);
        }
    }

    fn schedule_retransmit(&mut self, id: ConnId, side: usize) {
        let now = self.now;
        let conn = self.net.conns.get_mut(&id).expect("checked by the caller");
        let since = *conn.blocked[side].get_or_insert(now);
        let pause = conn.pause[side];
        conn.pause[side] = (pause * 2).min(RETRANSMIT_MAX);
        if now >= since + CONNECTION_TIMEOUT {
            self.abandon(id);
            return;
        }
        self.schedule(pause, Event::Retransmit { conn: id, side });
    }

    pub fn retransmit(&mut self, id: ConnId, side: usize) {
        let is_waiting = self
            .net
            .conns
            .get(&id)
            .is_some_and(|conn| conn.blocked[side].is_some());
        if is_waiting {
            self.transmit(id, side);
        }
    }

    /// Drops a dead connection. Each end notices after its own timeout.
    fn abandon(&mut self, id: ConnId) {
        let Some(conn) = self.net.conns.remove(&id) else {
            return;
        };
        for (end, closed) in conn.ends.into_iter().zip(conn.closed) {
            if !closed {
                let after = self.rng.below(2 * SECOND);
                self.schedule(after, Event::Closed { conn: id, end });
            }
        }
    }

    /// Closes one side of a connection. Packets that it has already sent still arrive.
    pub fn close(&mut self, id: ConnId, side: usize) {
        self.send(id, side, Packet::Fin);
        if let Some(conn) = self.net.conns.get_mut(&id) {
            conn.closed[side] = true;
        }
    }

    /// The side that `end` has in the connection.
    pub fn side_of(&self, id: ConnId, end: End) -> Option<usize> {
        let conn = self.net.conns.get(&id)?;
        conn.ends.iter().position(|known| *known == end)
    }

    /// Closes all connections of an exited process, as its host's kernel does.
    pub fn close_all_of(&mut self, end: End) {
        let mut owned = Vec::new();
        for (id, conn) in &self.net.conns {
            if let Some(side) = conn.ends.iter().position(|known| *known == end) {
                owned.push((*id, side));
            }
        }
        for (id, side) in owned {
            self.close(id, side);
        }
    }

    /// Delivers a packet that was sent from `side`.
    pub fn deliver(&mut self, id: ConnId, side: usize, packet: Packet) {
        let Some(conn) = self.net.conns.get(&id) else {
            return;
        };
        let to = conn.ends[1 - side];
        let sites = conn.sites;
        let receiver_closed = conn.closed[1 - side];
        if self.site_of(to).is_none() || receiver_closed {
            // A reachable host responds with a connection reset.
            if !self.net.is_blocked(sites[1 - side], sites[side]) {
                self.refuse(id, side);
            }
            return;
        }
        if matches!(packet, Packet::Fin) {
            self.net.conns.remove(&id);
            self.on_closed(id, to);
            return;
        }
        match to {
            End::Node(proc) => self.on_node_packet(proc, id, packet),
            End::Operator { which, .. } => self.on_operator_packet(which, id, packet),
        }
    }

    /// Sends a connection reset to `side`, behind the packets already in transit to it.
    fn refuse(&mut self, id: ConnId, side: usize) {
        let Some(conn) = self.net.conns.get(&id) else {
            return;
        };
        if conn.closed[side] {
            self.net.conns.remove(&id);
            return;
        }
        if conn.refused {
            return;
        }
        let from = conn.sites[1 - side];
        let to = conn.sites[side];
        let end = conn.ends[side];
        let behind = conn.arrives[1 - side];
        let at = self.now + self.net.latency(from, to, &mut self.rng);
        if let Some(conn) = self.net.conns.get_mut(&id) {
            conn.refused = true;
        }
        self.schedule_at(at.max(behind), Event::Closed { conn: id, end });
    }

    /// Notifies `end` that its connection is closed.
    pub fn on_closed(&mut self, id: ConnId, end: End) {
        let refused = self.net.conns.get(&id).is_some_and(|conn| {
            let side = conn.ends.iter().position(|known| *known == end);
            conn.refused && side.is_some_and(|side| !conn.closed[side])
        });
        if refused {
            self.net.conns.remove(&id);
        }
        if self.site_of(end).is_none() {
            return;
        }
        match end {
            End::Node(proc) => self.node_lost_connection(proc, id),
            End::Operator { which, .. } => self.stream_closed(which, id),
        }
    }
}
