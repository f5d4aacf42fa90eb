//! The leader's control streams to the nodes.

use std::rc::Rc;

use standby_core::{Epoch, Micros};
use standby_operator_core::detect::{Detector, Loss, Thresholds};
use standby_operator_core::observe::{NodeReport, Stream};

use super::OperatorEvent;
use crate::net::{ConnId, End};
use crate::time::{MS, SECOND, Time};
use crate::world::{Command, Packet, Push, World};

/// Initial reconnect backoff.
const RETRY_MIN: Time = 20 * MS;
/// Maximum reconnect backoff.
const RETRY_MAX: Time = 500 * MS;
const CONNECT_TIMEOUT: Time = 500 * MS;
/// A session that is silent for this long is reconnected.
const SILENCE_TIMEOUT: Time = 3 * SECOND;

/// The commands that a node should currently have.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Commands {
    /// The recorded view and the peer addresses.
    pub push: Option<Rc<Push>>,
    /// Step down in this epoch.
    pub step_down: Option<Epoch>,
}

/// A stream to one pod.
#[derive(Debug)]
pub struct NodeStream {
    /// The pod's UID and IP address.
    pub target: (String, u32),
    pub detector: Detector,
    /// The last connection attempt was refused.
    pub refused: bool,
    pub report: Option<NodeReport>,
    pub conn: Option<ConnId>,
    commands: Commands,
    sequence: u64,
    last_ping: u64,
    pause: Time,
    arrived: Time,
    /// Invalidates the events scheduled for an earlier session.
    stamp: u64,
    ping: Time,
}

impl NodeStream {
    fn new(target: (String, u32), now: Micros, ping: Micros, stamp: u64) -> Self {
        Self {
            target,
            detector: Detector::new(now, ping),
            refused: false,
            report: None,
            conn: None,
            commands: Commands::default(),
            sequence: 0,
            last_ping: 0,
            pause: RETRY_MIN,
            arrived: 0,
            stamp,
            ping: ping.0,
        }
    }

    pub fn state(&self, now: Micros, thresholds: &Thresholds) -> Stream {
        if self.refused {
            return Stream::Lost(Loss::Refused);
        }
        self.detector
            .lost(now, thresholds)
            .map_or(Stream::Alive, Stream::Lost)
    }

    /// When the stream will count as lost if nothing arrives; `None` if it already does.
    pub fn lost_at(&self, now: Micros, thresholds: &Thresholds) -> Option<Micros> {
        let lost = self.refused || self.detector.lost(now, thresholds).is_some();
        (!lost).then(|| self.detector.lost_at(thresholds))
    }

    fn next(&mut self) -> u64 {
        self.sequence += 1;
        self.sequence
    }
}

impl World {
    fn stream(&mut self, which: usize, pod: &str) -> Option<&mut NodeStream> {
        self.operators[which].actor.as_mut()?.streams.get_mut(pod)
    }

    /// Creates a stream and starts connecting.
    pub(super) fn stream_starts(
        &mut self,
        which: usize,
        pod: &str,
        target: (String, u32),
        ping: Micros,
    ) {
        let now = self.operator_now(which);
        let stamp = self.rng.draw();
        if let Some(actor) = &mut self.operators[which].actor {
            let stream = NodeStream::new(target, now, ping, stamp);
            actor.streams.insert(pod.to_owned(), stream);
        }
        self.schedule_for_operator(which, 0, OperatorEvent::Dial(pod.to_owned()));
    }

    pub(super) fn stream_dials(&mut self, which: usize, pod: &str) {
        let from = self.operators[which].host;
        let Some(stream) = self.stream(which, pod) else {
            return;
        };
        if stream.conn.is_some() {
            return;
        }
        let (ip, stamp) = (stream.target.1, stream.stamp);
        let host = self
            .hosts
            .of_address(ip)
            .filter(|host| self.net.reaches(from, *host));
        let after = match host {
            Some(host) => {
                let there = self.net.latency(from, host, &mut self.rng);
                2 * (there + self.net.latency(host, from, &mut self.rng))
            }
            None => CONNECT_TIMEOUT,
        };
        self.schedule_for_operator(which, after, OperatorEvent::Dialed(pod.to_owned(), stamp));
    }

    pub(super) fn stream_dialed(&mut self, which: usize, pod: &str, stamp: u64) {
        let from = self.operators[which].host;
        let now = self.now;
        let Some(stream) = self.stream(which, pod) else {
            return;
        };
        if stream.stamp != stamp || stream.conn.is_some() {
            return;
        }
        let ip = stream.target.1;
        let host = self
            .hosts
            .of_address(ip)
            .filter(|host| self.net.reaches(from, *host));
        let found = self
            .running()
            .find(|(_, process)| process.ip == ip)
            .map(|(proc, process)| (proc, process.node.name == pod, process.paused_until > now));
        match (host, found) {
            (Some(_), None) => {
                let Some(stream) = self.stream(which, pod) else {
                    return;
                };
                let first = !std::mem::replace(&mut stream.refused, true);
                self.retry(which, pod);
                if first {
                    self.wake(which);
                }
            }
            (Some(_), Some((proc, true, false))) => {
                let end = self.operator_end(which);
                let conn = self.connect(end, End::Node(proc));
                let Some(stream) = self.stream(which, pod) else {
                    return;
                };
                stream.conn = Some(conn);
                stream.pause = RETRY_MIN;
                stream.arrived = now;
                stream.detector.reconnected();
                let ping = stream.ping;
                self.send_commands(which, pod);
                self.open_control_session(proc, conn);
                let event = OperatorEvent::Ping(pod.to_owned(), stamp);
                self.schedule_for_operator(which, ping, event);
            }
            _ => self.retry(which, pod),
        }
    }

    fn retry(&mut self, which: usize, pod: &str) {
        let Some(stream) = self.stream(which, pod) else {
            return;
        };
        let pause = stream.pause;
        stream.pause = (pause * 2).min(RETRY_MAX);
        self.schedule_for_operator(which, pause, OperatorEvent::Dial(pod.to_owned()));
    }

    fn send_command(&mut self, which: usize, conn: ConnId, command: Command) {
        let end = self.operator_end(which);
        if let Some(side) = self.side_of(conn, end) {
            self.send(conn, side, Packet::Command(command));
        }
    }

    /// Sends the current commands, or a ping if there are none.
    fn send_commands(&mut self, which: usize, pod: &str) {
        let Some(stream) = self.stream(which, pod) else {
            return;
        };
        let Some(conn) = stream.conn else { return };
        let mut commands = Vec::new();
        if let Some(push) = stream.commands.push.clone() {
            commands.push(Command::Push(stream.next(), push));
        }
        if let Some(epoch) = stream.commands.step_down {
            commands.push(Command::StepDown(stream.next(), epoch));
        }
        if commands.is_empty() {
            let sequence = stream.next();
            stream.last_ping = sequence;
            commands.push(Command::Ping(sequence));
        }
        for command in commands {
            self.send_command(which, conn, command);
        }
    }

    /// Updates a node's commands, and sends them if they changed.
    pub(super) fn set_commands(&mut self, which: usize, pod: &str, commands: Commands) {
        let Some(stream) = self.stream(which, pod) else {
            return;
        };
        if stream.commands == commands {
            return;
        }
        stream.commands = commands;
        self.send_commands(which, pod);
    }

    pub(super) fn stream_pings(&mut self, which: usize, pod: &str, stamp: u64) {
        let now = self.now;
        let Some(stream) = self.stream(which, pod) else {
            return;
        };
        let (true, Some(conn)) = (stream.stamp == stamp, stream.conn) else {
            return;
        };
        if now - stream.arrived >= SILENCE_TIMEOUT {
            self.drop_session(which, pod);
            return;
        }
        let sequence = stream.next();
        stream.last_ping = sequence;
        let ping = stream.ping;
        self.send_command(which, conn, Command::Ping(sequence));
        self.schedule_for_operator(which, ping, OperatorEvent::Ping(pod.to_owned(), stamp));
    }

    fn drop_session(&mut self, which: usize, pod: &str) {
        let end = self.operator_end(which);
        let stamp = self.rng.draw();
        let Some(stream) = self.stream(which, pod) else {
            return;
        };
        stream.stamp = stamp;
        if let Some(conn) = stream.conn.take()
            && let Some(side) = self.side_of(conn, end)
        {
            self.close(conn, side);
        }
        self.retry(which, pod);
    }

    /// Closes the connection of a removed stream.
    pub(super) fn stream_ends(&mut self, which: usize, conn: Option<ConnId>) {
        let end = self.operator_end(which);
        if let Some(conn) = conn
            && let Some(side) = self.side_of(conn, end)
        {
            self.close(conn, side);
        }
    }

    /// Reconnects the stream whose connection was closed.
    pub fn stream_closed(&mut self, which: usize, conn: ConnId) {
        let Some(actor) = &self.operators[which].actor else {
            return;
        };
        let pod = actor
            .streams
            .iter()
            .find(|(_, stream)| stream.conn == Some(conn))
            .map(|(pod, _)| pod.clone());
        if let Some(pod) = pod {
            self.drop_session(which, &pod);
        }
    }

    /// Handles a packet from a node.
    pub fn on_operator_packet(&mut self, which: usize, conn: ConnId, packet: Packet) {
        let Packet::Report(answers, report) = packet else {
            return;
        };
        let mut report = *report;
        let (now, local) = (self.now, self.operator_now(which));
        let Some(actor) = &mut self.operators[which].actor else {
            return;
        };
        let Some(stream) = actor
            .streams
            .values_mut()
            .find(|stream| stream.conn == Some(conn))
        else {
            return;
        };
        report.at = local;
        report.pod_uid.clone_from(&stream.target.0);
        stream.arrived = now;
        let regular = answers != 0 && answers == stream.last_ping;
        stream.detector.heard(local, regular);
        let lost = std::mem::replace(&mut stream.refused, false);
        let changed = lost
            || stream
                .report
                .as_ref()
                .is_none_or(|before| report.differs_significantly(before));
        stream.report = Some(report);
        if changed {
            self.wake(which);
        }
    }
}
