//! The node's driver: executes the replication core's outputs against the simulated disk and
//! network. It must make no decision that `node/src` does not make in the same way.

use standby_core::feed::{self, Reply};
use standby_core::replica::{Input, Output, ReadTicket, RoleKind};
use standby_core::{Index, Message};

use super::{Event, NodeEvent, Packet, ProcRef, Stream, World};
use crate::disk::DiskJob;
use crate::invariants;
use crate::time::{MS, SECOND, Time};
use crate::workload::{Exit, RequestError, Workload};

/// Interval between requests to peers for a later view.
const VIEW_QUERY_INTERVAL: Time = SECOND;
/// Interval of the workload's periodic work.
const WORKLOAD_TICK: Time = 500 * MS;
const CHECKPOINT_INTERVAL: Time = 30 * SECOND;

impl<W: Workload> World<W> {
    pub(super) fn node_event(&mut self, proc: ProcRef, event: NodeEvent) {
        let Some(follow_changes) = self.proc(proc).map(|process| process.follow_changes) else {
            return;
        };
        match event {
            NodeEvent::DiskDone => self.finish_sync(proc),
            NodeEvent::Tick(at) => self.tick(proc, at),
            NodeEvent::Dial(changes) | NodeEvent::Dialed(changes, _)
                if changes != follow_changes => {}
            NodeEvent::Dial(_) => self.dial(proc),
            NodeEvent::Dialed(_, host) => self.dialed(proc, host),
            NodeEvent::SourceDialed(session) => self.source_dialed(proc, session),
            NodeEvent::SendCommit(session) => self.send_commit_index(proc, session),
            NodeEvent::ReadSnapshot(session) => self.read_snapshot(proc, session),
            NodeEvent::Publish => self.report_if_changed(proc),
            NodeEvent::Checkpoint => {
                self.checkpoint(proc);
                self.schedule(CHECKPOINT_INTERVAL, Event::Node(proc, event));
            }
            NodeEvent::WorkloadTick => {
                self.prune_forwarded(proc);
                if !self.holds_lost_writes(proc) {
                    W::on_tick(self, proc);
                }
                self.schedule(WORKLOAD_TICK, Event::Node(proc, event));
            }
            NodeEvent::QueryView => {
                self.query_peer_view(proc);
                self.schedule(VIEW_QUERY_INTERVAL, Event::Node(proc, event));
            }
            NodeEvent::Exit => {
                self.persist_applied_state(proc, Exit::KeepsPageCache);
                self.terminate_process(proc, "graceful shutdown");
            }
        }
    }

    /// Handles a new process's first outputs and starts its timers.
    pub fn on_process_started(&mut self, proc: ProcRef) {
        self.drain_outputs(proc, true);
        invariants::never_promoted::serves(self, proc);
        let volume = self.proc(proc).map(|process| &self.volumes[process.volume]);
        if let Some(sources) = volume.and_then(|volume| volume.durable.feed.clone()) {
            self.step_feed(proc, feed::Input::Sources(sources));
        }
        self.schedule(
            CHECKPOINT_INTERVAL,
            Event::Node(proc, NodeEvent::Checkpoint),
        );
        self.schedule(WORKLOAD_TICK, Event::Node(proc, NodeEvent::WorkloadTick));
        self.schedule(VIEW_QUERY_INTERVAL, Event::Node(proc, NodeEvent::QueryView));
    }

    /// Passes one input to the replication core and executes its outputs.
    pub fn step(&mut self, proc: ProcRef, input: Input) {
        let now = self.now;
        let routine = matches!(
            &input,
            Input::Message(
                _,
                Message::Append { .. } | Message::Heartbeat { .. } | Message::Ack { .. }
            ) | Input::Durable(_)
                | Input::Feed(feed::Input::Reply(
                    _,
                    Reply::Entries { .. } | Reply::Heartbeat { .. }
                ))
        );
        let Some(process) = self.proc_mut(proc) else {
            return;
        };
        let local = process.clock.at(now);
        process.replica.step(local, input);
        self.drain_outputs(proc, !routine);
    }

    /// Executes the core's pending outputs. `status_changed` means that the reported status may have changed.
    pub fn drain_outputs(&mut self, proc: ProcRef, status_changed: bool) {
        loop {
            let Some(process) = self.proc_mut(proc) else {
                return;
            };
            let outputs = process.replica.drain();
            if outputs.is_empty() {
                break;
            }
            for output in outputs {
                if self.proc(proc).is_none() {
                    return;
                }
                invariants::never_promoted::check(self, proc, &output);
                self.execute_output(proc, output);
            }
            self.pump(proc);
        }
        self.append_forwarded(proc);
        self.propose_waiting(proc);
        self.schedule_tick(proc);
        self.consider_report(proc, status_changed);
        self.consider_exit(proc);
    }

    fn schedule_tick(&mut self, proc: ProcRef) {
        let now = self.now;
        let Some(process) = self.proc_mut(proc) else {
            return;
        };
        let at = now + process.clock.wait(now, process.replica.next_deadline());
        // A follower's deadline moves forward with every message, so keep the earlier tick and let
        // it reschedule.
        if process.tick_at <= now || at < process.tick_at {
            process.tick_at = at;
            self.schedule_at(at, Event::Node(proc, NodeEvent::Tick(at)));
        }
    }

    fn tick(&mut self, proc: ProcRef, planned: Time) {
        let now = self.now;
        let Some(process) = self.proc_mut(proc) else {
            return;
        };
        // Ignore a superseded tick. Compare with the scheduled time, since a paused process gets
        // its tick late.
        if process.tick_at != planned {
            return;
        }
        process.tick_at = Time::MAX;
        if process.clock.at(now) < process.replica.next_deadline() {
            self.schedule_tick(proc);
            return;
        }
        self.step(proc, Input::Tick);
    }

    fn execute_output(&mut self, proc: ProcRef, output: Output) {
        match output {
            Output::StoreView(view) => self.submit_disk_job(proc, DiskJob::StoreView(view)),
            Output::Append(entries) => {
                if let Some(process) = self.proc_mut(proc) {
                    process.log.entries.extend(entries.iter().cloned());
                }
                self.submit_disk_job(proc, DiskJob::Append(entries));
            }
            Output::Truncate(index) => self.truncate(proc, index),
            Output::Send(session, message) => {
                invariants::adopted_epoch_is_kept::check(self, proc, &message);
                invariants::rollback_is_detected::check(self, proc, &message);
                self.send_core(proc, session.0, Packet::Core(message));
            }
            Output::Stream {
                session,
                epoch,
                start,
            } => {
                let stream = Stream {
                    epoch,
                    previous: start,
                    upto: start.index,
                    commit: Index(0),
                    sent_commit: Index(0),
                    commit_scheduled: false,
                };
                if let Some(process) = self.proc_mut(proc) {
                    process.snapshots.remove(&session.0);
                    process.streams.insert(session.0, stream);
                }
            }
            Output::Limit {
                session,
                upto,
                commit,
            } => self.set_stream_limit(proc, session.0, upto, commit),
            Output::SendSnapshot { session, at_least } => {
                if let Some(process) = self.proc_mut(proc) {
                    process.pending_snapshots.insert(session.0, at_least);
                }
            }
            Output::StopStream(session) => {
                if let Some(process) = self.proc_mut(proc) {
                    process.streams.remove(&session.0);
                }
            }
            Output::Close(session) => self.close_session(proc, session.0),
            Output::Follow(target) => self.follow(proc, target),
            Output::Commit(index) => {
                if let Some(process) = self.proc_mut(proc) {
                    process.commit = index;
                }
                self.apply(proc);
                invariants::never_promoted::serves(self, proc);
            }
            Output::ReadReady(ticket, _) => {
                self.report.confirmed_reads += 1;
                self.finish_read(proc, ticket, true);
            }
            Output::ReadRefused(ticket) => self.finish_read(proc, ticket, false),
            Output::Role(kind) => self.role_changed(proc, kind),
            Output::Discard => self.discard(proc),
            Output::Forward(output) => self.settle_forwarded(proc, output),
            Output::Feed(output) => self.execute_feed(proc, output),
        }
    }

    /// Proposes the waiting writes, unless too many batches are in flight.
    pub fn propose_waiting(&mut self, proc: ProcRef) {
        let now = self.now;
        loop {
            let Some(process) = self.proc_mut(proc) else {
                return;
            };
            if process.waiting.is_empty() {
                return;
            }
            if !process.may_start_batch() && process.replica.accepts_proposals() {
                return;
            }
            let group: Vec<_> = process.waiting.drain(..).collect();
            let payloads = group.iter().map(|(payload, _)| payload.clone()).collect();
            let local = process.clock.at(now);
            let Ok(first) = process.replica.propose(local, payloads) else {
                for (_, write) in group {
                    W::on_written(self, proc, write, Err(RequestError::NotPrimary));
                }
                return;
            };
            let mut index = first;
            for (_, write) in group {
                process.pending.insert(index, write);
                index = index.next();
            }
            let last = process.replica.log().last().index;
            process.in_flight.push_back(last);
            self.drain_outputs(proc, false);
        }
    }

    fn role_changed(&mut self, proc: ProcRef, kind: RoleKind) {
        self.note(|| format!("run {} becomes {kind:?}", proc.run));
        let Some(process) = self.proc_mut(proc) else {
            return;
        };
        process.in_flight.clear();
        if !matches!(kind, RoleKind::Primary | RoleKind::SteppedDown) {
            for (_, write) in std::mem::take(&mut process.pending) {
                W::on_written(self, proc, write, Err(RequestError::Unknown));
            }
        }
        W::on_role_changed(self, proc, kind);
    }

    /// After SIGTERM, a node exits once it is no longer the primary or has timed out waiting for
    /// that.
    fn consider_exit(&mut self, proc: ProcRef) {
        let Some(process) = self.proc(proc) else {
            return;
        };
        let Some(limit) = process.terminating else {
            return;
        };
        let leads = matches!(
            process.replica.role_kind(),
            RoleKind::Primary | RoleKind::SteppedDown
        );
        if !leads || self.now >= limit {
            self.schedule(50 * MS, Event::Node(proc, NodeEvent::Exit));
        }
    }

    /// Passes a read to [`Workload::on_read`] once this node has proven that it is the primary (V5).
    pub fn read_with_proof(&mut self, proc: ProcRef, read: W::Read) {
        let now = self.now;
        let Some(process) = self.proc_mut(proc) else {
            return;
        };
        let local = process.clock.at(now);
        let replica = &process.replica;
        if local < replica.read_lease() && process.applied().index >= replica.commit() {
            self.report.leased_reads += 1;
            return W::on_read(self, proc, read, true);
        }
        process.tickets += 1;
        let ticket = ReadTicket(process.tickets);
        process.reads.insert(ticket, read);
        self.step(proc, Input::Read(ticket));
    }

    /// Everything that a proven read must see is already applied.
    fn finish_read(&mut self, proc: ProcRef, ticket: ReadTicket, proven: bool) {
        if let Some(read) = self.proc_mut(proc).and_then(|p| p.reads.remove(&ticket)) {
            W::on_read(self, proc, read, proven);
        }
    }
}
