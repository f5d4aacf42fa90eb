//! Commands are sent again, and a refusal stays visible until the node accepts them.

use standby_core::{Epoch, Micros};
use standby_operator_core::model::NodeReport;
use standby_operator_core::reconciler::limits::NODE_COMMAND_RETRY_MS;
use standby_operator_core::reconciler::{Commands, NodeLink, Session};

use crate::support::report;

const HEARTBEAT: Micros = Micros::from_millis(250);
const RETRY: Micros = Micros::from_millis(NODE_COMMAND_RETRY_MS);

struct Connection {
    session: Session,
    link: NodeLink,
}

impl Connection {
    fn new() -> Self {
        let mut session = Session::new(HEARTBEAT);
        session.on_connected(Micros(0));
        let link = NodeLink::new(HEARTBEAT, Micros(0));
        Self { session, link }
    }

    /// Sends a view and a step-down, and returns their sequence numbers.
    fn send(&mut self) -> [u64; 2] {
        let commands = Commands {
            push: Some("view"),
            step_down: Some(Epoch(2)),
        };
        let messages = self.session.messages(&commands);
        [messages[0].0, messages[1].0]
    }

    /// Delivers an answer, and returns whether the planner now sees a refusal.
    fn answer(&mut self, sequence: u64, refused: Option<&str>) -> bool {
        let report = NodeReport {
            refused_command: refused.map(Into::into),
            ..report(1, None)
        };
        let arrival = self.session.on_report(sequence, Micros(0));
        self.link.on_report(report, arrival);
        self.link
            .report()
            .is_some_and(|report| report.refused_command.is_some())
    }
}

#[test]
fn refusal_lasts_until_every_command_is_accepted() {
    let mut connection = Connection::new();
    let [push, step_down] = connection.send();
    assert!(connection.answer(push, Some("no")));
    assert!(connection.answer(step_down, None));
    let (ping, _) = connection
        .session
        .on_heartbeat::<()>(Micros(0))
        .expect("a ping");
    assert!(connection.answer(ping, None));
    assert!(connection.answer(0, None));

    let [push, step_down] = connection.send();
    assert!(connection.answer(push, None));
    assert!(connection.answer(step_down, Some("no")));

    let [push, step_down] = connection.send();
    assert!(connection.answer(push, None));
    assert!(!connection.answer(step_down, None));
}

#[test]
fn refused_commands_are_repeated_once_after_a_delay() {
    let mut connection = Connection::new();
    let [push, _] = connection.send();
    connection.answer(push, Some("no"));
    assert!(!connection.link.take_retry(HEARTBEAT));
    assert!(connection.link.take_retry(RETRY));
    assert!(!connection.link.take_retry(RETRY));
}

#[test]
fn refusal_of_a_superseded_command_is_ignored() {
    let mut connection = Connection::new();
    let [old, _] = connection.send();
    connection.send();
    assert!(!connection.answer(old, Some("no")));
}

/// After a partition, an older push can arrive late and replace a node's sources.
#[test]
fn accepted_commands_are_repeated_too() {
    let mut connection = Connection::new();
    for sequence in connection.send() {
        connection.answer(sequence, None);
    }
    assert!(!connection.link.take_retry(HEARTBEAT));
    assert!(connection.link.take_retry(RETRY));
    assert!(!connection.link.take_retry(RETRY));
}
