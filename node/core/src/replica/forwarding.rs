//! A node's own forwarded requests: when they are sent to the primary, and its replies (V14).

use super::outbox::Attachment;
use crate::forward::inbox::Sender;
use crate::forward::{Failure, Message as Forward, Ticket};
use crate::message::Message;

use super::{Mutant, Output, Replica, Role, SessionId};

/// Where requests go.
enum Route {
    /// This node is the primary.
    Local,
    /// To the primary on this connection.
    Peer(SessionId),
    /// Nowhere, and waiting would not help.
    Unsupported,
}

impl Replica {
    /// Submits a command in any role. It is sent at the next [`Replica::step`], and ends in an
    /// [`Output::Forward`] unless it is abandoned. The caller bounds how many are waiting.
    pub fn forward(&mut self, payload: &[u8], frees_space: bool) -> Ticket {
        self.outbox.add_command(payload, frees_space)
    }

    /// Stops sending a command whose client is gone. It may still take effect.
    pub fn abandon_forwarded(&mut self, ticket: Ticket) {
        self.outbox.remove(ticket);
    }

    /// `None` while requests are held.
    fn route(&self) -> Option<Route> {
        if self.is_never_promoted() {
            return Some(Route::Unsupported);
        }
        // Until an entry of this epoch is committed here, an earlier epoch's commands are in doubt.
        let committed = self.log.position_at(self.commit);
        let settled = committed.is_some_and(|at| at.epoch == self.epoch())
            || self.has(Mutant::ForwardedWhileInDoubt);
        if !settled || self.storing.is_some() || self.is_conflicted() {
            return None;
        }
        match (&self.role, self.connected) {
            (Role::Primary(primary), _) if !primary.stepped_down => Some(Route::Local),
            (Role::Follower(follower), Some(session)) if follower.matched => {
                Some(Route::Peer(session))
            }
            _ => None,
        }
    }

    /// Sends what is due, and releases the reads that are ready.
    pub(super) fn forwarding_tick(&mut self) {
        if self.outbox.is_empty() {
            return;
        }
        let session = match self.route() {
            None => return,
            Some(Route::Unsupported) => return self.outbox.refuse_all(&mut self.outputs),
            Some(Route::Local) => None,
            Some(Route::Peer(session)) => Some(session),
        };
        self.outbox.attach(Attachment {
            epoch: self.epoch(),
            attempt: self.hello_attempt,
        });
        while let Some(message) = self.outbox.next_message() {
            if let Some(session) = session {
                self.outputs
                    .push(Output::Send(session, Message::Forward(message)));
            } else {
                self.on_forwarded(Sender::Local, message);
            }
        }
        self.outbox.release_reads(self.commit, &mut self.outputs);
    }

    /// Handles a reply of the primary, which may be this node. A refusal from an earlier epoch says
    /// nothing about the copy that was sent since.
    pub(super) fn on_forward_reply(&mut self, message: &Forward) {
        match *message {
            Forward::Refused {
                epoch,
                ticket,
                refusal,
            } if epoch == self.epoch() => {
                let failure = Failure::Refused(refusal);
                self.outbox.fail(ticket, failure, &mut self.outputs);
            }
            Forward::Commit {
                epoch,
                commit,
                read,
            } => {
                if let Some(sequence) = read {
                    self.outbox.read_answered(sequence, commit);
                }
                self.on_commit_notice(epoch, commit);
            }
            _ => {}
        }
    }
}
