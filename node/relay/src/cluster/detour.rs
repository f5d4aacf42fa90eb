//! Routes around a partition between the relay's host and a healthy primary.
//!
//! No failover follows such a partition, because the operator and the standby still reach the
//! primary. The relay recognizes it by a follower that stays in contact with a primary which the
//! relay does not hear from. New connections then go to a follower that forwards requests. A mistaken
//! detour is safe (V14), and costs a round trip.

use std::net::SocketAddr;
use std::time::Instant;

use super::Cluster;
use crate::address::NodeAddress;
use crate::limits::{DETOUR_AFTER, DETOUR_ENDS_AFTER};
use crate::report::Report;

impl Cluster {
    /// Whether the primary works, but does not answer this relay.
    pub fn is_cut_off_from_primary(&self, now: Instant) -> bool {
        let reported_at = self.primary_reported_at;
        let is_silent = reported_at.is_none_or(|at| now - at >= DETOUR_AFTER);
        is_silent && self.steady_followers(now).next().is_some()
    }

    /// Whether the clients that took a detour through `follower` should reconnect. They leave a
    /// working detour only for a primary that has answered for a while, so that a flapping link does
    /// not move them back and forth.
    pub fn should_leave_detour(&self, follower: NodeAddress, now: Instant) -> bool {
        let works = self.steady_followers(now).any(|(node, _)| node == follower);
        match self.primary_reachable_since {
            Some(since) => !works || now - since >= DETOUR_ENDS_AFTER,
            None => !works && !self.detours(now).is_empty(),
        }
    }

    /// The forwarding ports of the replicas, or without those, of the synchronous standbys. Load on
    /// a standby would delay every write.
    pub(super) fn detours(&self, now: Instant) -> Vec<(NodeAddress, SocketAddr)> {
        let of_role = |synchronous: bool| -> Vec<_> {
            self.steady_followers(now)
                .filter(|(_, report)| report.synchronous == synchronous)
                .filter_map(|(node, report)| {
                    Some((node, SocketAddr::new(node.ip, report.forwarding_port?)))
                })
                .collect()
        };
        let replicas = of_role(false);
        if replicas.is_empty() {
            of_role(true)
        } else {
            replicas
        }
    }

    pub(super) fn track_primary(&mut self, now: Instant) {
        let primary = self.primary().and_then(|address| self.nodes.get(&address));
        let reported_at = primary.map(|node| node.reported_at);
        self.primary_reported_at = self.primary_reported_at.max(reported_at);
        let answers = reported_at.is_some_and(|at| now - at < DETOUR_AFTER);
        self.primary_reachable_since = answers.then(|| self.primary_reachable_since.unwrap_or(now));
    }

    /// The candidates that have followed for as long as the primary may be silent. One that has only
    /// just found a new primary may merely be ahead of the relay.
    fn steady_followers(&self, now: Instant) -> impl Iterator<Item = (NodeAddress, &Report)> {
        let latest = self.latest_epoch();
        self.members().filter_map(move |(address, node, report)| {
            let is_steady = report.candidate && now - node.follows_since? >= DETOUR_AFTER;
            let is_current = Some(report.epoch) == latest && now - node.reported_at < DETOUR_AFTER;
            (is_steady && is_current && node.is_reachable()).then_some((address, report))
        })
    }
}
