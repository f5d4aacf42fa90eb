//! The choice of two standbys. The simulator takes them through faults and maintenance.

use standby_core::{Micros, View};
use standby_operator_core::model::{LinkState, NodeFacts, Observation};

use super::next_standbys;
use crate::support::{ObservationExt, healthy_view, id, observed, peer, pod, pvc};

fn four_nodes(view: View) -> Observation {
    let mut observation = observed(Some(view));
    let fourth = NodeFacts {
        pod: Some(pod(4)),
        pvc: Some(pvc(4)),
        ..observation.node_of(3).clone()
    };
    observation.nodes.insert("db-4".into(), fourth);
    observation.report_of(4).node = id(4);
    observation.report_of(1).peers.push(peer(4));
    observation.cluster.wanted.push("db-4".into());
    observation.cluster.synchronous_standbys = 2;
    observation
}

fn full_view() -> View {
    healthy_view().with_synchronous([id(2), id(3)].into())
}

#[test]
fn the_standbys_are_kept_apart_from_each_other() {
    for view in [healthy_view().promote(id(1)), healthy_view(), full_view()] {
        let mut observation = four_nodes(view);
        observation.pod_of(3).zone = Some("zone-2".into());
        let standbys = next_standbys(&mut observation).expect("a view");
        assert!(
            standbys.len() == 2 && standbys.contains(&id(4)),
            "{standbys:?}"
        );
    }
}

#[test]
fn writes_resume_on_the_remaining_standby_instead_of_alone() {
    let mut observation = four_nodes(full_view());
    observation.cluster.may_go_alone = true;
    observation.lose(2);
    observation.lose(4);
    observation
        .report_of(1)
        .peers
        .retain(|peer| peer.node == id(3));
    assert_eq!(next_standbys(&mut observation), Some(vec![id(3)]));
}

#[test]
fn a_leaving_standby_stays_until_the_spare_node_has_caught_up() {
    let mut observation = four_nodes(full_view());
    observation.pvc_of(2).deleting = true;
    observation.report_of(1).peers[2].in_snapshot = true;
    assert_eq!(next_standbys(&mut observation), None);
    observation.report_of(1).peers[2].in_snapshot = false;
    assert_eq!(next_standbys(&mut observation), Some(vec![id(3), id(4)]));
}

#[test]
fn a_standby_that_adopts_a_view_before_the_primary_keeps_its_role() {
    // A node reports the longest silence for a peer without a connection, and the operator caps it.
    for (connected, silent_ms, is_replaced) in [
        (false, u64::MAX / 1_000, false),
        (false, 1 << 40, false),
        (true, 60_000, true),
    ] {
        let mut observation = four_nodes(full_view());
        let peer = &mut observation.report_of(1).peers[0];
        (peer.connected, peer.silent) = (connected, Micros::from_millis(silent_ms));
        observation.set_link(2, LinkState::NotPrimary);
        assert_eq!(next_standbys(&mut observation).is_some(), is_replaced);
    }
}
