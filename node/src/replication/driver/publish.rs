//! Publishes the role and the view for clients, and signals the control sessions when a report is
//! due.

use std::sync::atomic::Ordering;

use standby_core::replica::{Digest, LinkState, PeerStatus, RoleKind, Status};
use standby_core::{Index, Micros};
use standby_interface::{Role, RoleInfo};

use super::{Driver, send_if_changed};
use crate::limits::{OPERATOR_CONTACT_MS, PRIMARY_UNANSWERED_MS, REPORT_PACE_MS};

impl<O: Send + 'static> Driver<O> {
    /// Publishes the role, and wakes the control sessions if the operator should get a report.
    pub(super) fn publish(&mut self) {
        let now = self.parts.clock.now();
        let replica = &self.parts.replica;
        // Skip rate limiting while writers are waiting for the operator's next step.
        let bare = replica.view().is_none_or(|view| !view.can_acknowledge());
        let awaited = (bare && !replica.is_never_promoted())
            || replica.role_kind() == RoleKind::SteppedDown
            // Held requests check the role when they resume.
            || (replica.serves() && self.parts.role.borrow().role == Role::PrimaryWaiting);
        self.publishing.is_pending = now < self.publishing.due && !awaited;
        if self.publishing.is_pending {
            return;
        }
        self.publishing.due = now.plus(Micros::from_millis(REPORT_PACE_MS));
        let status = replica.status(now);
        self.update_answered_at(&status, now);
        self.pace_bulk_data(&status);
        let attached = self
            .publish_subscription(now)
            .is_some_and(|subscription| subscription.attached);
        let another = attached || has_reachable_complete_peer(&status);
        self.parts.shared.rebuildable.set_from_peer(another);
        self.publish_role(&status, attached, now);
        let full = self.parts.shared.disk.is_full.load(Ordering::Relaxed);
        let digest = Digest::of(&status, full);
        if self.publishing.digest.as_ref() != Some(&digest) {
            self.publishing.digest = Some(digest);
            self.parts.changed.send_modify(|count| *count += 1);
        }
    }

    /// Updates the time by which every awaited node had replied. A disconnected node leaves it
    /// unchanged.
    fn update_answered_at(&mut self, status: &Status, now: Micros) {
        let awaited = |peer: &&PeerStatus| peer.awaited;
        let silent = status.peers.iter().filter(awaited).map(|peer| peer.silent);
        let last_message_at = Micros(now.0.saturating_sub(silent.max().unwrap_or_default().0));
        self.answered_at = self.answered_at.max(last_message_at);
    }

    /// Whether to report a live primary to clients. A primary that has no contact with its awaited
    /// nodes or the operator may have been replaced without knowing. The read lease cannot serve as
    /// the test, because on high-latency links it is never held.
    fn primary_alive(&self, status: &Status, now: Micros) -> bool {
        if let Some(link) = &status.primary_link {
            return link.state == LinkState::Up || self.reads_during_restore();
        }
        let within = |at, limit_ms| now.since(at) < Micros::from_millis(limit_ms);
        let reachable = within(self.answered_at, PRIMARY_UNANSWERED_MS)
            || within(
                self.parts.shared.last_operator_contact(),
                OPERATOR_CONTACT_MS,
            );
        status.serving && reachable
    }

    /// Whether a snapshot is arriving while the old state serves reads. The link's state says little
    /// then: after a pause or a view change, only the handshake that follows the restore resets it.
    fn reads_during_restore(&self) -> bool {
        let shared = &self.parts.shared;
        self.parts.replica.is_restoring()
            && self.restoring_from.is_some()
            && shared.applied() > Index(0)
    }

    /// The role of a replaced primary that has not stored the new view yet.
    fn deposed(&self) -> RoleInfo {
        RoleInfo {
            role: Role::Follower,
            epoch: self.parts.replica.epoch(),
            primary: None,
            primary_alive: false,
        }
    }

    /// `attached` means that the feed connects this node to a serving primary.
    fn publish_role(&self, status: &Status, attached: bool, now: Micros) {
        send_if_changed(&self.parts.view, &status.view);
        let role = match status.role {
            RoleKind::Unassigned | RoleKind::Restarted => Role::Unassigned,
            RoleKind::Follower => Role::Follower,
            RoleKind::Primary if status.serving => Role::Primary,
            RoleKind::Primary => Role::PrimaryWaiting,
            RoleKind::SteppedDown => Role::SteppedDown,
        };
        let info = if self.parts.replica.is_being_replaced() {
            self.deposed()
        } else {
            RoleInfo {
                role,
                epoch: self.parts.replica.epoch(),
                primary: status.view.as_ref().map(|view| view.primary.clone()),
                primary_alive: attached || self.primary_alive(status, now),
            }
        };
        send_if_changed(&self.parts.role, &info);
    }
}

/// Whether another node is reachable, in sync and in the view's complete set, so that it could lead
/// and resync this one.
fn has_reachable_complete_peer(status: &Status) -> bool {
    let link = status.primary_link.as_ref();
    let limit = Micros::from_millis(PRIMARY_UNANSWERED_MS);
    let reachable = |peer: &PeerStatus| peer.session.is_some() && peer.silent < limit;
    let named = |peer: &PeerStatus| {
        let view = status.view.as_ref();
        view.is_some_and(|view| view.complete.contains(&peer.node))
    };
    let mut peers = status.peers.iter();
    link.is_some_and(|link| link.state == LinkState::Up)
        || peers.any(|peer| peer.complete && reachable(peer) && named(peer))
}
