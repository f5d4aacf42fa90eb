//! The driver's handling of client commands and reads: batching them, refusing those that cannot
//! succeed, and dropping abandoned ones.

use std::sync::atomic::Ordering;

use bytes::Bytes;
use standby_core::replica::{NotAccepting, ReadTicket};
use standby_core::{Epoch, Index, Micros};
use standby_interface::ReplicationError;

use super::Driver;
use crate::limits::{BATCHES_IN_FLIGHT_MAX, PRUNE_EVERY_MS};
use crate::replication::pending::ReadReply;
use crate::replication::{ApplyJob, Proposal, unix_ms};

impl<O: Send + 'static> Driver<O> {
    /// Proposes the queued commands, unless enough batches are in flight. In that case they
    /// accumulate into a larger batch.
    pub(super) fn propose(&mut self) {
        let durable = self.parts.replica.log().durable();
        while self.in_flight.pop_front_if(|end| *end <= durable).is_some() {}
        if !self.accepts_commands() || self.in_flight.len() < BATCHES_IN_FLIGHT_MAX {
            let forwarded = self.append_forwarded();
            self.propose_all();
            self.append_ordered();
            // Forwarded commands share the sync of those that follow them.
            let alone = forwarded.filter(|last| self.in_flight.back() < Some(last));
            self.in_flight.extend(alone);
        }
    }

    /// Whether a command appended now could be acknowledged.
    pub(super) fn accepts_commands(&self) -> bool {
        let replica = &self.parts.replica;
        replica.accepts_proposals() && !replica.is_being_replaced()
    }

    /// Appends commands, after a clock entry if one is due. Returns the index of the first.
    pub(super) fn append_commands(&mut self, payloads: Vec<Bytes>) -> Result<Index, NotAccepting> {
        let now = self.parts.clock.now();
        self.parts
            .replica
            .propose_at(now, Some(unix_ms()), payloads)
    }

    /// Has the entries up to `index` applied, and their clients answered.
    pub(super) fn commit(&mut self, index: Index) {
        self.parts.shared.set_commit(index);
        // A linearizable read on the primary waits for forwarded commands too.
        let until = &self.parts.shared.clients.applies_eagerly_until;
        let delays_reads = self.pending.starts_by(index)
            && self.parts.clock.now().0 < until.load(Ordering::Relaxed);
        let mut waiters = self.pending.through(index);
        self.forwarding.add_committed(&mut waiters);
        let awaited = self.commit_ordered(index) || delays_reads || !waiters.is_empty();
        self.apply_job(ApplyJob::Apply {
            through: index,
            waiters,
            awaited,
        });
    }

    fn propose_all(&mut self) {
        let mut proposals = self.parts.proposals.take();
        // A client that timed out will retry, so its command would be written twice.
        proposals.retain(|(_, reply)| !reply.is_closed());
        if proposals.is_empty() {
            return;
        }
        if self.parts.replica.is_being_replaced() {
            return refuse(proposals, &ReplicationError::NotPrimary);
        }
        let disk_bytes = self.parts.shared.disk.total_bytes.load(Ordering::Relaxed);
        if !self.pending.has_capacity(disk_bytes) {
            return refuse(proposals, &ReplicationError::Overloaded);
        }
        let payloads = proposals.iter().map(|(payload, _)| payload.clone());
        match self.append_commands(payloads.collect()) {
            Ok(first) => {
                let mut index = first;
                for (payload, reply) in proposals {
                    self.pending.push(index, payload.len(), reply);
                    index = index.next();
                }
                self.in_flight
                    .push_back(self.parts.replica.log().last().index);
            }
            Err(_) => refuse(proposals, &ReplicationError::NotPrimary),
        }
    }

    /// Ensures that a switchover refuses no client. New requests are held, and queued ones are
    /// written and reach the synchronous node (V8).
    pub(super) fn before_stepping_down(&mut self, epoch: Epoch) {
        let replica = &self.parts.replica;
        if replica.accepts_proposals() && replica.epoch() == epoch {
            (self.parts.hold_clients)();
            self.propose_all();
            self.drain_writer();
        }
    }

    /// Fails all waiting requests so that clients can retry on the new primary. This node has yet
    /// to store the view that names it, which can take indefinitely on a hung disk.
    pub(super) fn fail_waiting_requests(&mut self) {
        self.pending.refuse_all(&ReplicationError::RoleLost);
        for reply in std::mem::take(&mut self.reads).into_values() {
            // The client may have disconnected.
            let _ = reply.send(Err(ReplicationError::RoleLost));
        }
    }

    pub(super) fn next_read_ticket(&mut self) -> ReadTicket {
        self.next_ticket += 1;
        ReadTicket(self.next_ticket)
    }

    /// Answers a proven read if `index` is applied, which saves waking the apply thread. Otherwise adds
    /// it to `unapplied`.
    pub(super) fn answer_read(
        &mut self,
        ticket: ReadTicket,
        index: Index,
        unapplied: &mut Vec<ReadReply>,
    ) {
        let reply = self.reads.remove(&ticket);
        match reply.or_else(|| self.forwarded_reads.remove(&ticket)) {
            // The client may have disconnected.
            Some(reply) if self.parts.shared.applied() >= index => _ = reply.send(Ok(())),
            reply => unapplied.extend(reply),
        }
    }

    pub(super) fn refuse_read(&mut self, ticket: ReadTicket) {
        // The client may have disconnected.
        if let Some(reply) = self.reads.remove(&ticket) {
            let _ = reply.send(Err(ReplicationError::RoleLost));
        } else if let Some(reply) = self.forwarded_reads.remove(&ticket) {
            let _ = reply.send(Err(ReplicationError::NotPrimary));
        }
    }

    /// Drops the requests whose clients are gone. The in-flight limits count only waiting clients,
    /// so with a hung disk, abandoned requests would otherwise accumulate without bound.
    pub(super) fn prune_abandoned(&mut self) {
        let now = self.parts.clock.now();
        if now < self.prune_due {
            return;
        }
        self.prune_due = now.plus(Micros::from_millis(PRUNE_EVERY_MS));
        self.reads.retain(|_, reply| !reply.is_closed());
        self.forwarded_reads.retain(|_, reply| !reply.is_closed());
        let maps = [&self.reads, &self.forwarded_reads];
        let is_awaited = |ticket| maps.iter().any(|reads| reads.contains_key(&ticket));
        self.parts.replica.retain_reads(is_awaited);
        self.prune_forwarded();
        self.parts.proposals.prune_abandoned();
        self.parts.shared.clients.ordered.prune_abandoned();
    }
}

/// Fails commands that have not been written.
fn refuse<O>(proposals: Vec<Proposal<O>>, refusal: &ReplicationError) {
    for (_, reply) in proposals {
        // The client may have disconnected.
        let _ = reply.send(Err(refusal.clone()));
    }
}
