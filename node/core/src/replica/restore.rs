//! A follower's or subscriber's restore from a snapshot: accepting, suspending and finishing it.

use crate::entry::Position;
use crate::ids::Micros;

use super::{Output, Replica, Role, SessionId};

impl Replica {
    /// Accepts the snapshot arriving on `session` if the primary or the source announced it there
    /// and no restore is in progress. Until [`super::Input::SnapshotInstalled`], this node then
    /// neither handshakes nor acknowledges: its old log is about to be dropped, along with anything
    /// appended to it.
    ///
    /// A process that cannot finish an accepted restore must exit or suspend it.
    pub fn begin_snapshot(&mut self, session: SessionId) -> bool {
        let from_primary = matches!(&self.role, Role::Follower(follower) if follower.in_snapshot)
            && self.storing.is_none()
            && self.connected == Some(session);
        let accepted = !self.restoring && (from_primary || self.begin_fed_snapshot(session));
        if accepted {
            self.restoring = true;
            // Replies still in flight refer to the old log.
            self.hello_attempt += 1;
        }
        accepted
    }

    /// Whether a snapshot restore is in progress.
    pub fn is_restoring(&self) -> bool {
        self.restoring
    }

    /// Ends a restore that was interrupted and left the log and the applied state as they were. The
    /// node handshakes again with its old log.
    pub fn suspend_snapshot(&mut self, now: Micros) {
        self.now = self.now.max(now);
        if !std::mem::take(&mut self.restoring) {
            return;
        }
        if let Some(session) = self.connected {
            self.send_hello(session);
        }
    }

    pub(super) fn on_snapshot_installed(&mut self, position: Position) {
        self.restoring = false;
        self.log.reset(position);
        self.outbox.log_replaced(&mut self.outputs);
        self.commit = self.commit.max(position.index);
        self.outputs.push(Output::Commit(self.commit));
        self.end_fed_snapshot();
        if let Some(session) = self.connected {
            self.send_hello(session);
        }
    }
}
