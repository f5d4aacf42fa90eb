//! The apply thread's part in a resync: opening snapshots for other nodes, and restoring one.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use standby_core::{Index, Position};
use standby_interface::StateMachine;
use tokio::sync::mpsc::UnboundedSender;

use super::revocable::Outgoing;
use super::{ApplyThread, SnapshotRequest};
use crate::replication::{Cursor, LogJob, Notification, PeerLink, exit_fatally, fatal};

/// The snapshots in progress.
#[derive(Default)]
pub(crate) struct Snapshots {
    /// Requests for positions that are not applied yet.
    wanted: Vec<SnapshotRequest>,
    outgoing: Outgoing,
    restore: Option<Restore>,
}

impl Snapshots {
    pub(super) fn request(&mut self, request: SnapshotRequest) {
        self.wanted.push(request);
    }

    pub(super) const fn is_restoring(&self) -> bool {
        self.restore.is_some()
    }
}

/// A restore that has begun.
struct Restore {
    /// The applied position before it.
    began_at: Position,
    /// Whether the state keeps serving reads, which one with a cursor does.
    readable: bool,
    /// A chunk was dropped, so the later ones must be dropped too.
    truncated: bool,
}

impl<M: StateMachine> ApplyThread<M> {
    /// Opens the requested snapshots whose positions are applied.
    pub(crate) fn open_snapshots(&mut self, snapshots: &mut Snapshots) {
        // The subscriber may have disconnected while it waited.
        snapshots
            .wanted
            .retain(|request| !request.reply.is_closed());
        if snapshots.wanted.is_empty() || snapshots.restore.is_some() {
            return;
        }
        let applied = self.machine.applied().index;
        let is_due = |request: &mut SnapshotRequest| request.at_least <= applied;
        for SnapshotRequest { cursor, reply, .. } in snapshots.wanted.extract_if(.., is_due) {
            let opened = if cursor.is_empty() {
                self.machine.snapshot()
            } else {
                self.shared
                    .state
                    .resyncs_resume
                    .store(true, Ordering::Relaxed);
                self.machine.snapshot_after(&cursor)
            };
            let source = match opened {
                Ok(source) => source,
                // This node can still serve, and the cursor may be at fault, so only the
                // connection closes.
                Err(error) => {
                    tracing::warn!(%error, "cannot open a snapshot for another node");
                    continue;
                }
            };
            let mark = self.machine.mark();
            let sending = Arc::clone(&self.shared.scrub.sending);
            // The follower may have disconnected.
            let _ = reply.send(snapshots.outgoing.track(source, mark, sending));
        }
    }

    /// Sends the cursor. Nothing is applied between this and the snapshot's first chunk, because an
    /// unmatched follower commits nothing.
    pub(super) fn send_cursor(&self, attempt: u64, link: &UnboundedSender<PeerLink>) {
        let bytes = self.machine.snapshot_cursor();
        // The connection may have closed.
        let _ = link.send(PeerLink::SendCursor(Cursor { attempt, bytes }));
    }

    pub(super) fn restore(&mut self, snapshots: &mut Snapshots, first: bool, chunk: Bytes) {
        if first {
            snapshots.outgoing.revoke_all();
            snapshots.restore = Some(self.begin_restore());
        }
        let restore = snapshots.restore.as_mut();
        let restore = restore.expect("a connection passes on chunks only after the first");
        let bytes = chunk.len() as u64;
        let interrupted = || {
            self.shared
                .state
                .restore_interrupted
                .load(Ordering::Relaxed)
        };
        // A state that cannot resume has no use for the backlog, which would delay the exit.
        restore.truncated |= !restore.readable && interrupted();
        restore.truncated = restore.truncated || !self.wait_for_space(interrupted);
        if !restore.truncated {
            let taken = self.machine.restore_chunk(chunk);
            taken.unwrap_or_else(|error| fatal("restoring a snapshot", &error));
        }
        if restore.readable {
            self.publish_applied(self.machine.applied().index);
        }
        self.shared.state.restore_backlog.shrink(bytes);
    }

    fn begin_restore(&mut self) -> Restore {
        self.shared.scrub.restoring.store(true, Ordering::Relaxed);
        let restore = Restore {
            began_at: self.machine.applied(),
            readable: !self.machine.snapshot_cursor().is_empty(),
            truncated: false,
        };
        if !restore.readable {
            self.shared.set_applied(Index(0));
        }
        let begun = self.machine.begin_restore();
        begun.unwrap_or_else(|error| fatal("starting a snapshot restore", &error));
        restore
    }

    pub(super) fn finish_restore(&mut self, snapshots: &mut Snapshots, position: Position) {
        snapshots.restore = None;
        let finished = self.machine.finish_restore(position);
        finished.unwrap_or_else(|error| fatal("finishing a snapshot restore", &error));
        self.publish_applied(position.index);
        self.shared.scrub.restoring.store(false, Ordering::Relaxed);
        self.publish_gaps();
        // A loss may have been counted during an interrupted attempt, when its scrub could not find it
        // yet. So any loss starts another scrub now.
        if self.machine.losses() > 0 {
            let has_new_loss = &self.shared.scrub.has_new_loss;
            has_new_loss.store(true, Ordering::Relaxed);
        }
        // The log thread stops only when the process exits.
        let _ = self.log_jobs.send(LogJob::Reset(position));
    }

    /// Continues from the state before an interrupted restore. Exits if that state is gone: the log
    /// no longer follows it, and recovery must decide what is left.
    pub(super) fn suspend_restore(&mut self, snapshots: &mut Snapshots) {
        if let Some(restore) = snapshots.restore.take() {
            let suspended = self.machine.suspend_restore();
            let readable =
                suspended.unwrap_or_else(|error| fatal("suspending a snapshot restore", &error));
            if !readable || self.machine.applied() != restore.began_at {
                exit_fatally(
                    "a snapshot restore was interrupted",
                    "the next start resumes from the stored state and requests another snapshot",
                );
            }
            tracing::info!(applied = %restore.began_at, "suspended an interrupted snapshot restore");
            self.shared.set_applied(restore.began_at.index);
        }
        self.shared.scrub.restoring.store(false, Ordering::Relaxed);
        let interrupted = &self.shared.state.restore_interrupted;
        interrupted.store(false, Ordering::Relaxed);
        self.notify(Notification::RestoreSuspended);
    }
}
