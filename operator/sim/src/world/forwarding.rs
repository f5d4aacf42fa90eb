//! The driver's part in forwarding. Mirrors `node/src/replication/driver/forwarding.rs`.

use std::collections::BTreeMap;

use standby_core::Index;
use standby_core::forward::{Command, Failure, Output, Refusal, Ticket};
use standby_core::replica::{Input, ReadTicket};

use super::{ProcRef, World};
use crate::time::{SECOND, Time};
use crate::workload::{RequestError, Workload};

/// How long a node keeps sending a command.
const COMMAND_TIMEOUT: Time = 7 * SECOND;

/// The writes that a node has forwarded.
pub struct Forwarded<Write> {
    /// Each with the time at which it is abandoned.
    waiting: BTreeMap<Ticket, (Time, Write)>,
    /// Those that are about to be applied.
    pub committed: BTreeMap<Index, Write>,
}

impl<Write> Default for Forwarded<Write> {
    fn default() -> Self {
        Self {
            waiting: BTreeMap::new(),
            committed: BTreeMap::new(),
        }
    }
}

impl<W: Workload> World<W> {
    /// Submits a write to a node in any role.
    pub fn forward(&mut self, proc: ProcRef, payload: &[u8], frees_space: bool, write: W::Write) {
        let deadline = self.now + COMMAND_TIMEOUT;
        let Some(process) = self.proc_mut(proc) else {
            return;
        };
        let ticket = process.replica.forward(payload, frees_space);
        process.forwarded.waiting.insert(ticket, (deadline, write));
        self.step(proc, Input::Tick);
    }

    /// Passes a read to [`Workload::on_read`] once this node has applied the primary's commit index.
    pub fn forward_read(&mut self, proc: ProcRef, read: W::Read) {
        let Some(process) = self.proc_mut(proc) else {
            return;
        };
        process.tickets += 1;
        let ticket = ReadTicket(process.tickets);
        process.reads.insert(ticket, read);
        self.step(proc, Input::ForwardRead(ticket));
    }

    pub(super) fn settle_forwarded(&mut self, proc: ProcRef, output: Output) {
        let (Output::Committed(ticket, _) | Output::Failed(ticket, _)) = output;
        let Some(forwarded) = self.proc_mut(proc).map(|process| &mut process.forwarded) else {
            return;
        };
        let waiting = forwarded.waiting.remove(&ticket);
        let (_, write) = waiting.expect("a command ends once, and not after it was abandoned");
        let error = match output {
            Output::Committed(_, index) => {
                forwarded.committed.insert(index, write);
                return;
            }
            Output::Failed(_, Failure::Refused(_)) => RequestError::Refused,
            Output::Failed(_, Failure::Unsupported) => RequestError::NotPrimary,
            Output::Failed(_, Failure::Unknown) => RequestError::Unknown,
        };
        W::on_written(self, proc, write, Err(error));
    }

    /// Appends the commands that were forwarded to this node, unless too many batches are in flight.
    pub(super) fn append_forwarded(&mut self, proc: ProcRef) {
        let Some(process) = self
            .proc(proc)
            .filter(|process| process.replica.has_forwarded())
        else {
            return;
        };
        let local = process.clock.at(self.now);
        let is_full = self.volumes[process.volume].full;
        let process = self.proc_mut(proc).expect("checked above");
        if !process.may_start_batch() {
            return;
        }
        let admit = |command: &Command| {
            if is_full && !command.frees_space {
                return Err(Refusal::DiskFull {
                    free_bytes: 0,
                    needed_bytes: 1,
                });
            }
            Ok(())
        };
        let last = process.replica.append_forwarded(local, None, admit);
        process.in_flight.extend(last);
        self.drain_outputs(proc, false);
    }

    /// Abandons the commands that have timed out.
    pub(super) fn prune_forwarded(&mut self, proc: ProcRef) {
        let now = self.now;
        let Some(process) = self.proc_mut(proc) else {
            return;
        };
        let waiting = &mut process.forwarded.waiting;
        for (ticket, _) in waiting.extract_if(.., |_, (deadline, _)| *deadline <= now) {
            process.replica.abandon_forwarded(ticket);
        }
    }
}
