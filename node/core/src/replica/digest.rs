//! Decides when a node sends an unsolicited report.

use std::collections::BTreeSet;

use super::{LinkState, PeerStatus, RoleKind, Status};
use crate::ids::{Epoch, Micros, NodeId};

/// Writes that wait this long trigger an unsolicited report.
const WRITE_STALL_REPORT: Micros = Micros::from_millis(150);

/// The parts of the status that the operator acts on, without counters that change on every write.
/// A change triggers a report.
#[derive(Debug, PartialEq, Eq, Hash)]
#[allow(
    clippy::struct_excessive_bools,
    reason = "independent facts, compared as one"
)]
pub struct Digest {
    role: RoleKind,
    epoch: Epoch,
    serving: bool,
    drained: bool,
    complete: BTreeSet<NodeId>,
    connected: BTreeSet<NodeId>,
    /// The state of the link to the primary, and whether it is lost.
    link: Option<(LinkState, bool)>,
    /// The followers that a long write stall is waiting for.
    stalled_on: Option<Vec<NodeId>>,
    /// The followers that the latency measurement reports as stalled.
    stalled: BTreeSet<NodeId>,
    refusal: bool,
    disk_full: bool,
}

impl Digest {
    /// The digest of a node with `status`.
    #[must_use]
    pub fn of(status: &Status, disk_full: bool) -> Self {
        let names = |keep: fn(&PeerStatus) -> bool| {
            status
                .peers
                .iter()
                .filter(|peer| keep(peer))
                .map(|peer| peer.node.clone())
                .collect()
        };
        Self {
            role: status.role,
            epoch: status.view.as_ref().map_or(Epoch(0), |view| view.epoch),
            serving: status.serving,
            drained: status.drained,
            complete: names(|peer| peer.complete),
            connected: names(|peer| peer.session.is_some()),
            link: status
                .primary_link
                .as_ref()
                .map(|link| (link.state, link.lost)),
            stalled: names(|peer| peer.latency.is_some_and(|latency| latency.stalled)),
            stalled_on: status
                .write_stall
                .as_ref()
                .filter(|stall| stall.waiting >= WRITE_STALL_REPORT)
                .map(|stall| stall.nodes.clone()),
            refusal: status.refusal.is_some(),
            disk_full,
        }
    }
}
