//! A primary's replication streams: log entries up to each follower's limit.

use standby_core::{Index, Message};

use super::{Event, NodeEvent, Packet, ProcRef, World};
use crate::net::{ConnId, End};
use crate::time::{MS, Time};
use crate::workload::Workload;

/// How long a new commit index waits for entries to carry it.
const COMMIT_SEND_DELAY: Time = 3 * MS;

impl<W: Workload> World<W> {
    pub(super) fn set_stream_limit(
        &mut self,
        proc: ProcRef,
        session: ConnId,
        upto: Index,
        commit: Index,
    ) {
        let Some(process) = self.proc_mut(proc) else {
            return;
        };
        let Some(stream) = process.streams.get_mut(&session) else {
            return;
        };
        stream.upto = upto;
        stream.commit = commit;
        let commit_only = stream.previous.index >= upto
            && stream.sent_commit < commit
            && !stream.commit_scheduled;
        if commit_only {
            stream.commit_scheduled = true;
            self.schedule(
                COMMIT_SEND_DELAY,
                Event::Node(proc, NodeEvent::SendCommit(session)),
            );
        }
    }

    /// Sends the commit index without entries.
    pub(super) fn send_commit_index(&mut self, proc: ProcRef, session: ConnId) {
        let Some(stream) = self
            .proc_mut(proc)
            .and_then(|process| process.streams.get_mut(&session))
        else {
            return;
        };
        stream.commit_scheduled = false;
        if stream.sent_commit >= stream.commit {
            return;
        }
        stream.sent_commit = stream.commit;
        let message = Message::Append {
            epoch: stream.epoch,
            previous: stream.previous,
            commit: stream.commit,
            entries: Vec::new(),
        };
        self.send_core(proc, session, Packet::Core(message));
    }

    /// Sends all pending entries and snapshots.
    pub(super) fn pump(&mut self, proc: ProcRef) {
        self.pump_feed(proc);
        let Some(process) = self.proc(proc) else {
            return;
        };
        if process.streams.is_empty() && process.pending_snapshots.is_empty() {
            return;
        }
        let sessions: Vec<ConnId> = process.streams.keys().copied().collect();
        for session in sessions {
            loop {
                let batch = match self.proc_mut(proc) {
                    Some(process) => process.next_batch(session),
                    None => return,
                };
                match batch {
                    Ok(Some(message)) => self.send_core(proc, session, Packet::Core(message)),
                    Ok(None) => break,
                    Err(_) => {
                        self.close_session(proc, session);
                        break;
                    }
                }
            }
        }
        self.send_snapshots(proc);
    }

    pub(super) fn send_core(&mut self, proc: ProcRef, session: ConnId, packet: Packet) {
        if let Some(side) = self.side_of(session, End::Node(proc)) {
            self.send(session, side, packet);
        }
    }

    pub(super) fn close_session(&mut self, proc: ProcRef, session: ConnId) {
        if let Some(side) = self.side_of(session, End::Node(proc)) {
            self.close(session, side);
        }
        self.schedule(
            0,
            Event::Closed {
                conn: session,
                end: End::Node(proc),
            },
        );
    }
}
