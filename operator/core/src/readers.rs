//! Which nodes readers may be led to. Never decides which Service leads to which role.

use standby_core::Index;

use crate::judge;
use crate::observe::{LinkState, NodeReport, NodeRole, Observation, Stream};

/// Whether the node of this name answers reads and is not fenced.
///
/// An operator that has just taken over, or that hears no node at all, goes by the kubelet's word: what it cannot hear
/// itself must not empty the Services.
#[must_use]
pub fn may_read(observation: &Observation, name: &str) -> bool {
    let fenced = observation.cluster.orders.fences(name);
    let Some(facts) = observation.node(name).filter(|_| !fenced) else {
        return false;
    };
    if let Some(report) = facts.live() {
        // What a follower cannot write it never shows; nobody is ahead of the primary.
        let frozen = report.role == NodeRole::Follower && judge::disk_hangs(observation, report);
        return answers_reads(report) && !frozen;
    }
    let hears_others = observation.nodes.values().any(|one| one.live().is_some());
    let lost = hears_others && matches!(facts.stream, Stream::Lost(_));
    !lost && facts.staying_pod().is_some_and(|pod| pod.ready)
}

/// Whether a node answers reads, by what it says of itself.
fn answers_reads(report: &NodeReport) -> bool {
    match report.role {
        NodeRole::Primary => report.serving,
        // A follower that has lost its primary still answers serializable reads. One that was never filled, or
        // takes in a snapshot, has applied nothing and answers none.
        NodeRole::Follower => {
            report.doubt.is_empty()
                && report.applied > Index(0)
                && report
                    .link
                    .is_some_and(|link| link.state != LinkState::Unknown)
        }
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::fixtures::{healthy_view, observed};

    #[test]
    fn nobody_is_led_to_a_follower_that_has_nothing_to_read_yet() {
        let mut observation = observed(Some(healthy_view()));
        assert!(may_read(&observation, "db-3"));
        observation.said(3).applied = Index(0);
        assert!(!may_read(&observation, "db-3"));
    }

    #[test]
    fn a_new_operator_leaves_a_ready_node_in_until_it_has_spoken() {
        let mut observation = observed(Some(healthy_view()));
        observation.facts(3).report = None;
        assert!(may_read(&observation, "db-3"));
        observation.pod_of(3).ready = false;
        assert!(!may_read(&observation, "db-3"));
    }

    #[test]
    fn a_lost_node_is_left_out_unless_the_operator_hears_nobody() {
        let mut observation = observed(Some(healthy_view()));
        observation.lose(3);
        assert!(!may_read(&observation, "db-3"));
        observation.lose(1);
        observation.lose(2);
        assert!(may_read(&observation, "db-3"));
        observation.order(standby_api::names::ANNOTATION_FENCE, "db-3");
        assert!(!may_read(&observation, "db-3"));
    }
}
