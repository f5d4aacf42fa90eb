//! Quiescing before a switchover: the control session that received the step-down waits until the
//! commits in progress are answered. Mirrors `quiesce` in the node and in its ZEO term.

use standby_core::replica::RoleKind;

use super::{Zeo, ZeoEvent};
use crate::net::ConnId;
use crate::time::{MS, Time};
use crate::world::{Command, Event, ProcRef, World};

/// After this time the node steps down with commits in progress.
const QUIESCE_LIMIT: Time = 50 * MS;

/// A control session that waits.
pub struct Quiesce {
    step_down: Command,
    deadline: Time,
    /// The commands that have arrived since. A session executes its commands in order.
    later: Vec<Command>,
}

impl World<Zeo> {
    pub(super) fn quiesce_or_execute(&mut self, proc: ProcRef, conn: ConnId, command: Command) {
        if self.proc(proc).is_none() {
            return;
        }
        let now = self.clocks(proc);
        let deadline = self.now + QUIESCE_LIMIT;
        let process = self.node(proc);
        if let Some(quiesce) = process.server.quiescing.get_mut(&conn) {
            return quiesce.later.push(command);
        }
        let steps_down = process.replica.role_kind() == RoleKind::Primary
            && matches!(command, Command::StepDown(_, epoch) if epoch == process.replica.epoch());
        let Some(term) = process.server.term().filter(|_| steps_down) else {
            return self.on_command(proc, conn, command);
        };
        term.pause(now);
        let busy = term.is_busy();
        let quiesce = Quiesce {
            step_down: command,
            deadline,
            later: Vec::new(),
        };
        process.server.quiescing.insert(conn, quiesce);
        self.report.count("quiesces");
        if busy {
            self.report.count("quiescesDuringCommits");
        }
        self.poll_quiesce(proc, conn);
    }

    pub(super) fn poll_quiesce(&mut self, proc: ProcRef, conn: ConnId) {
        let now = self.now;
        let Some(server) = self.proc_mut(proc).map(|process| &mut process.server) else {
            return;
        };
        let busy = server.term().is_some_and(|term| term.is_busy());
        if busy && now < server.quiescing[&conn].deadline {
            return self.schedule(MS, Event::Workload(ZeoEvent::PollQuiesce(proc, conn)));
        }
        let quiesce = server.quiescing.remove(&conn).expect("the session waits");
        self.on_command(proc, conn, quiesce.step_down);
        for command in quiesce.later {
            self.quiesce_or_execute(proc, conn, command);
        }
    }
}
