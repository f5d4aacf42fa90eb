//! The driver's part in forwarding (V14): it passes this node's commands to the replica, answers
//! their clients, and admits forwarded commands to a primary's log.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;

use standby_core::forward::{Command, Failure, Output, Refusal, Ticket};
use standby_core::replica::Input;
use standby_core::{Index, Micros};
use standby_interface::ReplicationError;

use super::Driver;
use crate::limits::{FORWARD_BATCH_DIVISOR, FORWARD_BATCH_WAIT_MS, SPIN_PAUSE_MS};
use crate::metrics::meters::ForwardedWrites;
use crate::replication::admission::check_disk_space;
use crate::replication::pending::Reply;

/// The clients of this node's forwarded commands.
pub(super) struct Forwarding<O> {
    waiting: BTreeMap<Ticket, Reply<O>>,
    /// Those whose commands the next commit covers, in index order.
    committed: Vec<(Index, Reply<O>)>,
    /// When the last batch was passed to the replica.
    sent_at: Micros,
}

impl<O> Default for Forwarding<O> {
    fn default() -> Self {
        Self {
            waiting: BTreeMap::new(),
            committed: Vec::new(),
            sent_at: Micros(0),
        }
    }
}

impl<O> Forwarding<O> {
    /// The fewest commands that are worth a batch.
    fn batch_min(&self, now: Micros) -> usize {
        if now.since(self.sent_at).as_millis() >= FORWARD_BATCH_WAIT_MS {
            return 0;
        }
        self.waiting.len() / FORWARD_BATCH_DIVISOR
    }

    pub(super) fn settle(&mut self, output: Output, counters: &ForwardedWrites) {
        match output {
            Output::Committed(..) => counters.committed.inc(),
            Output::Failed(_, Failure::Refused(_) | Failure::Unsupported) => counters.refused.inc(),
            Output::Failed(_, Failure::Unknown) => counters.unknown.inc(),
        }
        let (Output::Committed(ticket, _) | Output::Failed(ticket, _)) = output;
        let Some(reply) = self.waiting.remove(&ticket) else {
            return;
        };
        match output {
            Output::Committed(_, index) => self.committed.push((index, reply)),
            Output::Failed(_, failure) => {
                // The client may have disconnected.
                let _ = reply.send(Err(error_of(failure)));
            }
        }
    }

    /// Adds the clients of the committed commands to `waiters`, keeping the index order.
    pub(super) fn add_committed(&mut self, waiters: &mut Vec<(Index, Reply<O>)>) {
        if !self.committed.is_empty() {
            waiters.append(&mut self.committed);
            waiters.sort_by_key(|(index, _)| *index);
        }
    }
}

fn error_of(failure: Failure) -> ReplicationError {
    match failure {
        Failure::Refused(Refusal::Overloaded) => ReplicationError::Overloaded,
        Failure::Refused(Refusal::DiskFull {
            free_bytes,
            needed_bytes,
        }) => ReplicationError::DiskFull {
            free_bytes,
            needed_bytes,
        },
        Failure::Unsupported => ReplicationError::NotPrimary,
        Failure::Unknown => ReplicationError::RoleLost,
    }
}

impl<O: Send + 'static> Driver<O> {
    /// Passes the queued commands to the replica, which sends them as one batch. Under load they wait
    /// for a larger batch, at most until those in flight are answered. Returns whether any was passed.
    pub(super) fn forward(&mut self) -> bool {
        let now = self.parts.clock.now();
        let min = self.forwarding.batch_min(now);
        let commands = self.parts.proposals.take_forwarded(min);
        if commands.is_empty() {
            return false;
        }
        self.forwarding.sent_at = now;
        self.pause_spinning();
        for ((payload, reply), frees_space) in commands {
            if !reply.is_closed() {
                let ticket = self.parts.replica.forward(&payload, frees_space);
                self.forwarding.waiting.insert(ticket, reply);
            }
        }
        self.parts.replica.step(now, Input::Tick);
        true
    }

    /// Forwarding involves all nodes, so spinning would cost far more CPU time than it saves latency.
    fn pause_spinning(&mut self) {
        self.spinning.paused_until = self
            .parts
            .clock
            .now()
            .plus(Micros::from_millis(SPIN_PAUSE_MS));
    }

    /// Appends the commands that were forwarded to this node, within the limits of its own clients'
    /// commands. Returns the index of the last one.
    pub(super) fn append_forwarded(&mut self) -> Option<Index> {
        if !self.parts.replica.has_forwarded() || !self.accepts_commands() {
            return None;
        }
        self.pause_spinning();
        let shared = &self.parts.shared;
        let disk_bytes = shared.disk.total_bytes.load(Ordering::Relaxed);
        let has_capacity = self.pending.has_capacity(disk_bytes);
        let space = check_disk_space(shared, None);
        let mut sizes = Vec::new();
        // The sender has checked only its own disk.
        let has_space_for = &self.parts.has_space_for;
        let admit = |command: &Command| match space {
            Err(ReplicationError::DiskFull {
                free_bytes,
                needed_bytes,
            }) if !command.frees_space || !has_space_for(&command.payload, free_bytes) => {
                Err(Refusal::DiskFull {
                    free_bytes,
                    needed_bytes,
                })
            }
            _ if !has_capacity => Err(Refusal::Overloaded),
            _ => {
                sizes.push(command.payload.len());
                Ok(())
            }
        };
        let now = self.parts.clock.now();
        let date = Some(crate::replication::unix_ms());
        let last = self.parts.replica.append_forwarded(now, date, admit)?;
        let first = last.0 + 1 - sizes.len() as u64;
        for (bytes, index) in sizes.into_iter().zip(first..) {
            self.pending.push_forwarded(Index(index), bytes);
        }
        Some(last)
    }

    /// Stops forwarding the commands whose clients are gone.
    pub(super) fn prune_forwarded(&mut self) {
        let replica = &mut self.parts.replica;
        self.forwarding.waiting.retain(|ticket, reply| {
            let is_gone = reply.is_closed();
            if is_gone {
                replica.abandon_forwarded(*ticket);
            }
            !is_gone
        });
    }
}
