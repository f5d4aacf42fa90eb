//! The operator's side of the heartbeat protocol with one node: commands go down, reports come up.

use std::mem;
use std::ops::Range;

use standby_core::detect::{Detector, Loss, Thresholds};
use standby_core::{Backoff, Epoch, Micros};

use super::limits::{
    NODE_COMMAND_RETRY_MS, NODE_RETRY_MAX_MS, NODE_RETRY_MIN_MS, NODE_SESSION_TIMEOUT_MS,
};
use super::node_commands::Commands;
use crate::model::{NodeReport, Stream};

/// One message to a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Command<P> {
    /// Adopt this view.
    PushView(P),
    /// Step down in this epoch.
    StepDown(Epoch),
    /// Send a report.
    Ping,
}

/// Sequence numbers, the silence timeout and the reconnect backoff of the connection to a node.
#[derive(Debug)]
pub struct Session {
    timeout: Micros,
    backoff: Backoff,
    sequence: u64,
    last_ping: u64,
    /// The sequence numbers of the messages that conveyed the current commands.
    commands: Range<u64>,
    /// When the last report arrived, or else when the connection was opened.
    last_activity: Micros,
    /// A report has arrived on this connection.
    established: bool,
}

/// How a report relates to its session.
#[derive(Clone, Copy, Debug)]
pub struct Arrival {
    first_on_connection: bool,
    answers_last_ping: bool,
    /// The report answers one of the current commands.
    answers_command: Option<Answer>,
}

/// The place of an answer among those to the current commands.
#[derive(Clone, Copy, Debug)]
struct Answer {
    is_first: bool,
    is_last: bool,
}

impl Session {
    /// Creates a disconnected session that pings once per `heartbeat`.
    #[must_use]
    pub fn new(heartbeat: Micros) -> Self {
        Self {
            timeout: Micros::from_millis(NODE_SESSION_TIMEOUT_MS).max(heartbeat.plus(heartbeat)),
            backoff: Backoff::from_millis(NODE_RETRY_MIN_MS, NODE_RETRY_MAX_MS),
            sequence: 0,
            last_ping: 0,
            commands: 0..0,
            last_activity: Micros(0),
            established: false,
        }
    }

    /// Starts a connection. The caller sends the current commands at once, so that a failover does not wait for
    /// a round trip.
    pub fn on_connected(&mut self, now: Micros) {
        (self.sequence, self.last_ping) = (0, 0);
        self.commands = 0..0;
        self.last_activity = now;
    }

    /// Returns the delay before the next attempt to connect. It is minimal after an established connection, so
    /// that a refusal reveals a dead process within milliseconds.
    pub fn on_disconnected(&mut self) -> Micros {
        if mem::take(&mut self.established) {
            self.backoff.reset();
        }
        self.backoff.next_delay()
    }

    /// Whether a report has arrived on the current connection.
    #[must_use]
    pub fn is_established(&self) -> bool {
        self.established
    }

    /// The numbered messages that convey `commands`. Without a view to push, a ping requests a report instead.
    pub fn messages<P: Clone>(&mut self, commands: &Commands<P>) -> Vec<(u64, Command<P>)> {
        let push = commands.push.clone().map(Command::PushView);
        let step_down = commands.step_down.map(Command::StepDown);
        let ping = commands.push.is_none().then_some(Command::Ping);
        let all = [push, step_down, ping].into_iter().flatten();
        let first = self.sequence + 1;
        let messages = all.map(|command| self.number(command)).collect();
        self.commands = first..self.sequence + 1;
        messages
    }

    /// Returns the ping for this heartbeat interval, or `None` if the connection has timed out and must be closed.
    pub fn on_heartbeat<P>(&mut self, now: Micros) -> Option<(u64, Command<P>)> {
        (now.since(self.last_activity) <= self.timeout).then(|| self.number(Command::Ping))
    }

    /// Records a report that answers the message numbered `answers`, or 0 if the node sent it unprompted.
    pub fn on_report(&mut self, answers: u64, now: Micros) -> Arrival {
        self.last_activity = now;
        Arrival {
            first_on_connection: !mem::replace(&mut self.established, true),
            answers_last_ping: answers != 0 && answers == self.last_ping,
            answers_command: self.commands.contains(&answers).then(|| Answer {
                is_first: answers == self.commands.start,
                is_last: answers + 1 == self.commands.end,
            }),
        }
    }

    fn number<P>(&mut self, command: Command<P>) -> (u64, Command<P>) {
        self.sequence += 1;
        if matches!(command, Command::Ping) {
            self.last_ping = self.sequence;
        }
        (self.sequence, command)
    }
}

/// A node's reachability and last report. It outlives individual connections.
#[derive(Debug)]
pub struct NodeLink {
    detector: Detector,
    /// The node refused a connection, and no report has arrived since.
    refused: bool,
    report: Option<NodeReport>,
    refusal: CommandRefusal,
}

/// Remembers that a node refused one of its commands, until it accepts them all.
#[derive(Clone, Debug, Default)]
struct CommandRefusal {
    why: Option<String>,
    /// A command of the latest attempt was refused.
    in_this_attempt: bool,
    /// When to send the commands again.
    retry_at: Option<Micros>,
}

impl CommandRefusal {
    fn on_answer(&mut self, answer: Answer, refused: Option<String>, now: Micros) {
        self.in_this_attempt = refused.is_some() || (self.in_this_attempt && !answer.is_first);
        self.retry_at = Some(now.plus(Micros::from_millis(NODE_COMMAND_RETRY_MS)));
        if refused.is_some() {
            self.why = refused;
        } else if answer.is_last && !self.in_this_attempt {
            self.why = None;
        }
    }
}

impl NodeLink {
    /// Creates a link that expects a report once per `heartbeat`.
    #[must_use]
    pub fn new(heartbeat: Micros, now: Micros) -> Self {
        Self {
            detector: Detector::new(now, heartbeat),
            refused: false,
            report: None,
            refusal: CommandRefusal::default(),
        }
    }

    /// A copy for a different heartbeat interval. Its failure detector starts over, because statistics from fast
    /// heartbeats would make the gap between two slow ones look like a loss.
    #[must_use]
    pub fn with_heartbeat(&self, heartbeat: Micros, now: Micros) -> Self {
        Self {
            detector: Detector::new(now, heartbeat),
            refused: self.refused,
            report: self.report.clone(),
            refusal: self.refusal.clone(),
        }
    }

    /// Stores a report and returns whether it should start a reconcile pass.
    pub fn on_report(&mut self, mut report: NodeReport, arrival: Arrival) -> bool {
        if let Some(answer) = arrival.answers_command {
            self.refusal
                .on_answer(answer, report.refused_command.take(), report.at);
        }
        report.refused_command.clone_from(&self.refusal.why);
        if arrival.first_on_connection {
            self.detector.reconnected();
        }
        self.detector
            .record_arrival(report.at, arrival.answers_last_ping);
        let was_refused = mem::take(&mut self.refused);
        let previous = self.report.as_ref();
        let changed = previous.is_none_or(|previous| report.differs_significantly(previous));
        self.report = Some(report);
        was_refused || changed
    }

    /// Whether the commands must be sent again now. Returns `true` once for each answered attempt.
    pub fn take_retry(&mut self, now: Micros) -> bool {
        self.refusal.retry_at.take_if(|at| *at <= now).is_some()
    }

    /// Records a refused connection and returns whether it should start a reconcile pass.
    pub fn on_refused(&mut self) -> bool {
        !mem::replace(&mut self.refused, true)
    }

    /// Whether the node is reachable.
    #[must_use]
    pub fn state(&self, now: Micros, thresholds: &Thresholds) -> Stream {
        if self.refused {
            return Stream::Lost(Loss::Refused);
        }
        let loss = self.detector.lost(now, thresholds);
        loss.map_or(Stream::Alive, Stream::Lost)
    }

    /// When the node will count as lost if no report arrives, or `None` if it is lost already.
    #[must_use]
    pub fn lost_at(&self, now: Micros, thresholds: &Thresholds) -> Option<Micros> {
        (self.state(now, thresholds) == Stream::Alive).then(|| self.detector.lost_at(thresholds))
    }

    /// The node's last report.
    #[must_use]
    pub fn report(&self) -> Option<&NodeReport> {
        self.report.as_ref()
    }
}

#[cfg(test)]
mod tests;
