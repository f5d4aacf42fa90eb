//! An operator's control streams to the nodes: simulated connections around the real [`Session`] and
//! [`NodeLink`].

use std::collections::BTreeMap;
use std::rc::Rc;

use standby_core::Micros;
use standby_core::feed::{Source, SourceKind};
use standby_operator_core::model::{NodeFacts, NodeRole};
use standby_operator_core::reconciler::limits::NODE_CONNECT_MS;
use standby_operator_core::reconciler::{self, Commands, NodeCommands, NodeLink, Session};

use super::OperatorEvent;
use super::observe::ip_number;
use crate::net::{ConnId, End};
use crate::time::MS;
use crate::workload::Workload;
use crate::world::{Command, Packet, Push, World};

/// A stream to one pod.
#[derive(Debug)]
pub(super) struct NodeStream {
    pub link: NodeLink,
    pod_uid: String,
    ip: u32,
    heartbeat: Micros,
    session: Session,
    commands: Commands<Rc<Push>>,
    conn: Option<ConnId>,
    /// Invalidates the events scheduled for an earlier connection.
    stamp: u64,
}

/// A source as the control protocol carries it.
fn source(source: &reconciler::Source) -> Source {
    let address = source.ip.as_deref().map(|ip| ip_number(ip).to_string());
    Source {
        name: source.name.clone(),
        address: address.unwrap_or_default(),
        kind: if source.is_member {
            SourceKind::Member
        } else {
            SourceKind::Home
        },
    }
}

impl<W: Workload> World<W> {
    fn stream(&mut self, which: usize, pod: &str) -> Option<&mut NodeStream> {
        self.actor(which)?.streams.get_mut(pod)
    }

    /// Keeps one stream to each of `nodes` that has an address. A recreated pod gets a new stream.
    pub(super) fn sync_streams(&mut self, which: usize, nodes: &BTreeMap<String, NodeFacts>) {
        let pods = self.operators[which].cache.pods.1.clone();
        let Some(actor) = self.actor(which) else {
            return;
        };
        let Some(cluster) = actor.reconciler.spec().cluster() else {
            return;
        };
        let heartbeat = cluster.detection.heartbeat_interval;
        let mut obsolete = Vec::new();
        actor.streams.retain(|name, stream| {
            let pod = pods.get(name).filter(|_| nodes.contains_key(name));
            let keep =
                pod.is_some_and(|pod| pod.uid == stream.pod_uid && pod.ip == Some(stream.ip));
            obsolete.extend(stream.conn.filter(|_| !keep));
            keep
        });
        for conn in obsolete {
            self.close_stream_connection(which, conn);
        }
        for (name, pod) in pods.iter().filter(|(name, _)| nodes.contains_key(*name)) {
            if let (Some(ip), None) = (pod.ip, self.stream(which, name)) {
                let stream = NodeStream {
                    link: NodeLink::new(heartbeat, self.operator_now(which)),
                    pod_uid: pod.uid.clone(),
                    ip,
                    heartbeat,
                    session: Session::new(heartbeat),
                    commands: Commands::default(),
                    conn: None,
                    stamp: self.rng.draw(),
                };
                if let Some(actor) = self.actor(which) {
                    actor.streams.insert(name.clone(), stream);
                }
                self.schedule_for_operator(which, 0, OperatorEvent::Dial(name.clone()));
            }
        }
    }

    /// The host that has address `ip`, if the operator can reach it.
    fn reachable_host(&self, which: usize, ip: u32) -> Option<usize> {
        let from = self.operators[which].host;
        let host = self.hosts.of_address(ip)?;
        self.net.reaches(from, host).then_some(host)
    }

    /// Starts a connection attempt.
    pub(super) fn dial_node(&mut self, which: usize, pod: &str) {
        let from = self.operators[which].host;
        let Some(stream) = self
            .stream(which, pod)
            .filter(|stream| stream.conn.is_none())
        else {
            return;
        };
        let ip = stream.ip;
        let stamp = stream.stamp;
        let after = match self.reachable_host(which, ip) {
            // One round trip each for TCP and TLS.
            Some(host) => {
                let outbound = self.net.latency(from, host, &mut self.rng);
                2 * (outbound + self.net.latency(host, from, &mut self.rng))
            }
            None => NODE_CONNECT_MS * MS,
        };
        self.schedule_for_operator(which, after, OperatorEvent::Dialed(pod.to_owned(), stamp));
    }

    /// Completes a connection attempt.
    pub(super) fn on_dialed(&mut self, which: usize, pod: &str, stamp: u64) {
        let now = self.now;
        let local = self.operator_now(which);
        let stream = self.stream(which, pod);
        let Some(stream) = stream.filter(|stream| stream.stamp == stamp && stream.conn.is_none())
        else {
            return;
        };
        let ip = stream.ip;
        if self.reachable_host(which, ip).is_none() {
            return self.schedule_redial(which, pod);
        }
        let listener = self.running().find(|(_, process)| process.ip == ip);
        let Some((proc, process)) = listener else {
            self.schedule_redial(which, pod);
            let stream = self.stream(which, pod);
            if stream.is_some_and(|stream| stream.link.on_refused()) {
                self.wake(which);
            }
            return;
        };
        // The TLS handshake fails with another pod and times out with a paused one.
        if process.node.name != pod || process.paused_until > now {
            return self.schedule_redial(which, pod);
        }
        let conn = self.connect(self.operator_end(which), End::Node(proc));
        if let Some(stream) = self.stream(which, pod) {
            stream.conn = Some(conn);
            stream.session.on_connected(local);
        }
        self.send_commands(which, pod);
        self.open_control_session(proc, conn);
        self.schedule_for_operator(which, 0, OperatorEvent::Ping(pod.to_owned(), stamp));
    }

    fn schedule_redial(&mut self, which: usize, pod: &str) {
        if let Some(stream) = self.stream(which, pod) {
            let delay = stream.session.on_disconnected();
            self.schedule_for_operator(which, delay.0, OperatorEvent::Dial(pod.to_owned()));
        }
    }

    /// Updates every stream's commands, and sends those that changed.
    pub(super) fn command_nodes(&mut self, which: usize, commands: &NodeCommands) {
        let pods = &self.operators[which].cache.pods.1;
        let address = |(name, _): &(String, String)| Some((name.clone(), pods.get(name)?.ip?));
        let peers: Vec<(String, u32)> = commands.peers.iter().filter_map(address).collect();
        let Some(actor) = self.actor(which) else {
            return;
        };
        let mut changed = Vec::new();
        for (pod, stream) in &mut actor.streams {
            let feed = commands.feed.get(pod);
            let push = Push {
                view: commands.view_for(pod).cloned(),
                await_nodes: commands.await_nodes.clone(),
                previous_stopped: commands.previous_stopped,
                peers: peers.clone(),
                feed: feed.map(|config| config.sources.iter().map(source).collect()),
            };
            let commands = commands.for_node(pod, Rc::new(push));
            if stream.commands != commands {
                stream.commands = commands;
                changed.push(pod.clone());
            }
        }
        for pod in changed {
            self.send_commands(which, &pod);
        }
    }

    /// Stops commanding the nodes. The primary's session is reopened, so that it no longer relies on
    /// this operator.
    pub(super) fn withdraw_commands(&mut self, which: usize) {
        let Some(actor) = self.actor(which) else {
            return;
        };
        let mut primaries = Vec::new();
        for (pod, stream) in &mut actor.streams {
            let had_view = std::mem::take(&mut stream.commands).push.is_some();
            let role = stream.link.report().map(|report| report.role);
            if had_view && role == Some(NodeRole::Primary) {
                primaries.push(pod.clone());
            }
        }
        for pod in primaries {
            self.reconnect(which, &pod);
        }
    }

    fn send_commands(&mut self, which: usize, pod: &str) {
        let Some(stream) = self.stream(which, pod) else {
            return;
        };
        let Some(conn) = stream.conn else { return };
        for message in stream.session.messages(&stream.commands) {
            self.send_command(which, conn, message);
        }
    }

    fn send_command(
        &mut self,
        which: usize,
        conn: ConnId,
        (sequence, command): (u64, reconciler::Command<Rc<Push>>),
    ) {
        let command = match command {
            reconciler::Command::PushView(push) => Command::Push(sequence, push),
            reconciler::Command::StepDown(epoch) => Command::StepDown(sequence, epoch),
            reconciler::Command::Ping => Command::Ping(sequence),
        };
        if let Some(side) = self.side_of(conn, self.operator_end(which)) {
            self.send(conn, side, Packet::Command(command));
        }
    }

    /// Sends a ping, or reconnects if the session has timed out.
    pub(super) fn ping(&mut self, which: usize, pod: &str, stamp: u64) {
        let now = self.operator_now(which);
        let Some(stream) = self
            .stream(which, pod)
            .filter(|stream| stream.stamp == stamp)
        else {
            return;
        };
        let Some(conn) = stream.conn else { return };
        let Some(ping) = stream.session.on_heartbeat(now) else {
            return self.reconnect(which, pod);
        };
        let interval = stream.heartbeat.0;
        let must_retry = stream.link.take_retry(now);
        self.send_command(which, conn, ping);
        if must_retry {
            self.send_commands(which, pod);
        }
        self.schedule_for_operator(which, interval, OperatorEvent::Ping(pod.to_owned(), stamp));
    }

    fn reconnect(&mut self, which: usize, pod: &str) {
        let stamp = self.rng.draw();
        let Some(stream) = self.stream(which, pod) else {
            return;
        };
        stream.stamp = stamp;
        if let Some(conn) = stream.conn.take() {
            self.close_stream_connection(which, conn);
        }
        self.schedule_redial(which, pod);
    }

    fn close_stream_connection(&mut self, which: usize, conn: ConnId) {
        if let Some(side) = self.side_of(conn, self.operator_end(which)) {
            self.close(conn, side);
        }
    }

    /// The stream that uses `conn`, and its pod's name.
    fn stream_on(&mut self, which: usize, conn: ConnId) -> Option<(&String, &mut NodeStream)> {
        let mut streams = self.actor(which)?.streams.iter_mut();
        streams.find(|(_, stream)| stream.conn == Some(conn))
    }

    /// Reconnects the stream whose connection was closed.
    pub fn stream_closed(&mut self, which: usize, conn: ConnId) {
        if let Some((pod, _)) = self.stream_on(which, conn) {
            let pod = pod.clone();
            self.reconnect(which, &pod);
        }
    }

    /// Handles a packet from a node.
    pub fn on_operator_packet(&mut self, which: usize, conn: ConnId, packet: Packet) {
        let Packet::Report(answers, mut report) = packet else {
            return;
        };
        let now = self.operator_now(which);
        let Some((_, stream)) = self.stream_on(which, conn) else {
            return;
        };
        report.at = now;
        report.pod_uid.clone_from(&stream.pod_uid);
        let arrival = stream.session.on_report(answers, now);
        if stream.link.on_report(*report, arrival) {
            self.wake(which);
        }
    }
}
