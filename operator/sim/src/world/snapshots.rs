//! Sends and installs snapshots. Each is read while the source keeps changing, and is
//! often interrupted.

use bytes::Bytes;
use standby_core::Position;
use standby_core::replica::SessionId;
use standby_interface::{MachineError, SnapshotSource, StateMachine};
use standby_zeo_store::StoreError;

use super::{Event, NodeEvent, Packet, ProcRef, World};
use crate::disk::DiskJob;
use crate::invariants::{self, Invariant};
use crate::net::{ConnId, End};
use crate::report::FaultKind;
use crate::time::MS;
use crate::workload::Workload;

/// Reading pauses only within this many chunks, for about 20 s in all. The pauses also occur while a
/// cluster heals, and would otherwise grow with the data until they use up its deadline.
const SLOW_CHUNKS_MAX: usize = 1_000;

/// The chunks of a snapshot that reach the receiver.
#[derive(Clone, Debug)]
pub struct Snapshot {
    position: Position,
    chunks: Vec<Bytes>,
    /// The connection breaks after these chunks.
    interrupted: bool,
}

/// A snapshot that is being read.
pub struct OutgoingSnapshot {
    source: Box<dyn SnapshotSource>,
    chunks: Vec<Bytes>,
}

impl<W: Workload> World<W> {
    /// Opens the snapshots that followers wait for, once the state covers what they need.
    pub(super) fn send_snapshots(&mut self, proc: ProcRef) {
        let Some(process) = self.proc(proc) else {
            return;
        };
        let applied = process.applied().index;
        let waiting = process.pending_snapshots.iter();
        let ready = waiting.filter(|(_, at_least)| applied >= **at_least);
        let ready: Vec<ConnId> = ready.map(|(session, _)| *session).collect();
        for session in ready {
            let cursor = self.receiver_cursor(session);
            let Some(process) = self.proc_mut(proc) else {
                return;
            };
            process.pending_snapshots.remove(&session);
            match process.state.snapshot_after(&cursor) {
                Ok(source) => {
                    let chunks = Vec::new();
                    process
                        .snapshots
                        .insert(session, OutgoingSnapshot { source, chunks });
                    self.read_snapshot(proc, session);
                }
                Err(error) => self.snapshot_failed(proc, &error),
            }
        }
    }

    /// What the follower, which dialed, has. Its state does not change while it waits.
    fn receiver_cursor(&self, session: ConnId) -> Bytes {
        match self.net.conns.get(&session).map(|conn| conn.ends[0]) {
            Some(End::Node(follower)) => self.proc(follower),
            _ => None,
        }
        .map_or_default(|follower| follower.state.snapshot_cursor())
    }

    /// Reads some chunks, and sends the snapshot after the last one.
    pub(super) fn read_snapshot(&mut self, proc: ProcRef, session: ConnId) {
        let outgoing = self
            .proc_mut(proc)
            .and_then(|process| process.snapshots.remove(&session));
        let Some(mut outgoing) = outgoing else {
            return;
        };
        loop {
            if outgoing.chunks.len() < SLOW_CHUNKS_MAX && self.rng.permille(100) {
                let after = self.rng.below(400 * MS);
                self.schedule(after, Event::Node(proc, NodeEvent::ReadSnapshot(session)));
                let process = self.proc_mut(proc).expect("checked above");
                process.snapshots.insert(session, outgoing);
                return;
            }
            match outgoing.source.next_chunk() {
                Ok(Some(chunk)) => outgoing.chunks.push(chunk),
                Ok(None) => break,
                // As in a node, the follower reconnects and asks again.
                Err(error) if is_source_behind(&error) => {
                    self.close_session(proc, session);
                    return self.drain_outputs(proc, true);
                }
                Err(error) => self.snapshot_failed(proc, &error),
            }
        }
        let mut snapshot = Snapshot {
            position: outgoing.source.position(),
            chunks: outgoing.chunks,
            interrupted: self.rng.permille(400),
        };
        if snapshot.interrupted {
            let kept = self.rng.index(snapshot.chunks.len() + 1);
            snapshot.chunks.truncate(kept);
        }
        self.report.snapshots += 1;
        self.send_core(proc, session, Packet::Snapshot(snapshot));
    }

    pub(super) fn install_snapshot(&mut self, proc: ProcRef, conn: ConnId, snapshot: Snapshot) {
        let Some(process) = self.proc_mut(proc) else {
            return;
        };
        let before = process.applied();
        let position = snapshot.position;
        if position.index < before.index {
            return;
        }
        let session = process.feed_session(conn).unwrap_or(SessionId(conn));
        if !process.replica.begin_snapshot(session) {
            // Close the connection like the real node, which could not distinguish the following
            // messages from the snapshot's data.
            self.close_session(proc, conn);
            return;
        }
        invariants::never_promoted::restores(self, proc, position);
        self.revoke_fed_snapshots(proc);
        let process = self.proc_mut(proc).expect("checked above");
        let interrupted = snapshot.interrupted;
        if let Err(error) = restore(&mut process.state, snapshot) {
            self.snapshot_failed(proc, &error);
        }
        if interrupted {
            return self.interrupt_restore(proc, conn, before);
        }
        process.log.entries.clear();
        process.log.base = position;
        process.commit = process.commit.max(position.index);
        let image = W::checkpoint(process);
        let at = process.volume;
        self.volumes[at]
            .waiting
            .push_back(DiskJob::Install { position, image });
        self.notify_restored(proc);
        self.start_sync(proc);
    }

    /// Crashes the process in the middle of a restore, or breaks only its connection.
    fn interrupt_restore(&mut self, proc: ProcRef, conn: ConnId, before: Position) {
        self.report.count("snapshotsInterrupted");
        if self.rng.permille(250) {
            self.report.fault(FaultKind::CrashDuringWrite);
            return self.terminate_process(proc, "crashed during a restore");
        }
        let now = self.now;
        let process = self.proc_mut(proc).expect("checked by the caller");
        match process.state.suspend_restore() {
            Ok(true) if process.applied() == before => {}
            Ok(_) => return self.terminate_process(proc, "the interrupted restore left no state"),
            Err(error) => self.snapshot_failed(proc, &error),
        }
        process.replica.suspend_snapshot(process.clock.at(now));
        self.notify_restored(proc);
        self.close_session(proc, conn);
        self.drain_outputs(proc, true);
    }

    fn notify_restored(&mut self, proc: ProcRef) {
        if !self.holds_lost_writes(proc) {
            W::on_restored(self, proc);
        }
    }

    /// No simulated fault damages a state, so every error is a bug.
    fn snapshot_failed(&self, proc: ProcRef, error: &MachineError) -> ! {
        let text = format!("snapshot on run {}: {error}", proc.run);
        self.violated(Invariant::EntriesApply, text)
    }
}

/// A restarted ZEO primary refuses a resync until it has applied what the receiver already holds.
fn is_source_behind(error: &MachineError) -> bool {
    matches!(error, MachineError::Storage(error)
        if matches!(error.downcast_ref(), Some(StoreError::Behind)))
}

fn restore(state: &mut impl StateMachine, snapshot: Snapshot) -> Result<(), MachineError> {
    state.begin_restore()?;
    for chunk in snapshot.chunks {
        state.restore_chunk(chunk)?;
    }
    if snapshot.interrupted {
        return Ok(());
    }
    state.finish_restore(snapshot.position)
}
