//! Choosing, replacing and dropping synchronous standbys.

use standby_api::reasons::Phase;
use standby_core::{Epoch, Micros};
use standby_operator_core::model::{Action, LinkState, Observation, Peer};

use super::phases::text;
use super::planned;
use crate::support::{ObservationExt, healthy_view, id, observed, peer};

#[test]
fn promotion_immediately_adds_a_pending_standby() {
    let view = healthy_view().promote(id(2));
    let mut observation = observed(Some(view));
    observation.lose(1);
    observation.report_of(2).view = Some(healthy_view());
    let awaiting = planned(&observation);
    assert_eq!(awaiting.phase, Phase::Adopting);
    let pushed = awaiting
        .actions
        .iter()
        .find_map(|planned| match &planned.action {
            Action::PushView { await_nodes, .. } => Some(await_nodes.clone()),
            _ => None,
        });
    assert_eq!(pushed, Some([id(3)].into()));
}

#[test]
fn in_sync_node_is_recorded_as_synchronous() {
    let view = healthy_view().promote(id(2));
    let mut observation = observed(Some(view));
    observation.lose(1);
    let peer = observation
        .report_of(2)
        .peers
        .iter_mut()
        .find(|p| p.node == id(3))
        .expect("a peer");
    peer.awaited = true;
    peer.complete = true;
    let plan = planned(&observation);
    let (next, _) = plan.view_to_record().expect("a view");
    assert_eq!(next.synchronous, [id(3)].into());
    assert_eq!(next.complete, [id(2), id(3)].into());
}

#[test]
fn without_followers_strict_waits_and_available_goes_alone() {
    let mut observation = observed(Some(healthy_view()));
    for serial in [2, 3] {
        observation.lose(serial);
        for peer in &mut observation.report_of(1).peers {
            peer.connected = false;
        }
    }
    let strict = planned(&observation);
    assert_eq!(strict.phase, Phase::ReplacingSynchronous);
    assert_eq!(strict.view_to_record(), None);
    observation.cluster.may_go_alone = true;
    let available = planned(&observation);
    assert!(available.view_to_record().expect("a view").0.alone);
}

#[test]
fn lost_standby_is_replaced_by_the_replica() {
    let mut observation = observed(Some(healthy_view()));
    observation.lose(2);
    observation.report_of(1).peers[0].connected = false;
    assert_eq!(
        text(&observation),
        "ReplacingSynchronous: db-1 has lost db-2; operator: connection refused\n\
         - push, await [db-3]\n    because every node must know the recorded view\n\
         - publish db-1 at 10.0.0.1\n    because db-1 is primary in epoch 2\n"
    );
}

#[test]
fn resyncing_replica_does_not_become_a_pending_standby() {
    // The lost node may return during an API outage, when the pending standby could not be dropped
    // (V9).
    let mut observation = observed(Some(healthy_view()));
    observation.lose(2);
    observation.report_of(1).peers[0].connected = false;
    observation.report_of(1).peers[1].in_snapshot = true;
    let text = text(&observation);
    assert!(text.contains("- push, await []"), "{text}");
}

#[test]
fn partition_between_primary_and_standby_counts_only_if_it_lasts() {
    let mut observation = observed(Some(healthy_view()));
    observation.set_link(2, LinkState::Refused);
    let peer = &mut observation.report_of(1).peers[0];
    peer.connected = false;
    peer.silent = Micros::from_millis(200);
    assert_eq!(planned(&observation).phase, Phase::Healthy);
    observation.report_of(1).peers[0].silent = Micros::from_millis(1_500);
    assert_eq!(planned(&observation).phase, Phase::ReplacingSynchronous);
}

#[test]
fn disconnected_pending_standby_is_dropped_by_a_new_epoch() {
    let mut observation = observed(Some(healthy_view()));
    let peer = &mut observation.report_of(1).peers[1];
    peer.awaited = true;
    peer.connected = false;
    let plan = planned(&observation);
    assert_eq!(plan.phase, Phase::DroppingPendingStandby);
    let (next, _) = plan.view_to_record().expect("a view");
    assert_eq!((next.epoch, &next.synchronous), (Epoch(3), &[id(2)].into()));
}

/// The primary has received nothing from `db-2` for `silent_ms`. `third` is its view of `db-3`.
fn silent_standby(silent_ms: u64, phi: f64, third: &Peer) -> Observation {
    let mut observation = observed(Some(healthy_view()));
    let peers = &mut observation.report_of(1).peers;
    for peer in peers.iter_mut().filter(|peer| peer.node == id(2)) {
        (peer.silent, peer.phi) = (Micros::from_millis(silent_ms), phi);
    }
    for peer in peers.iter_mut().filter(|peer| peer.node == id(3)) {
        *peer = third.clone();
    }
    observation
}

#[test]
fn standby_silence_counts_only_above_both_thresholds() {
    let cases = [
        ("jitter of 300 ms", 400, 1.5, Phase::Healthy),
        ("a pause of 500 ms", 600, 9.0, Phase::Healthy),
        (
            "shorter than the minimum silence",
            1_490,
            30.0,
            Phase::Healthy,
        ),
        ("long, but normal for this link", 1_600, 5.0, Phase::Healthy),
        ("lost", 1_600, 30.0, Phase::ReplacingSynchronous),
        (
            "lost, reported without phi",
            10_000,
            0.0,
            Phase::ReplacingSynchronous,
        ),
    ];
    for (case, silent_ms, phi, phase) in cases {
        let plan = planned(&silent_standby(silent_ms, phi, &peer(3)));
        assert_eq!(plan.phase, phase, "{case}: {plan}");
    }
}

#[test]
fn silent_standby_is_replaced_only_by_a_working_replica() {
    let disconnected = Peer {
        connected: false,
        ..peer(3)
    };
    let resyncing = Peer {
        in_snapshot: true,
        ..peer(3)
    };
    let silent = Peer {
        silent: Micros::from_millis(1_600),
        phi: 30.0,
        ..peer(3)
    };
    for third in [disconnected, resyncing, silent] {
        let plan = planned(&silent_standby(1_600, 30.0, &third));
        assert_eq!(plan.phase, Phase::Healthy, "{third:?}: {plan}");
        assert!(
            plan.why.contains("receives nothing from db-2 although"),
            "{plan}"
        );
    }
    let ready = Peer {
        awaited: true,
        complete: true,
        ..peer(3)
    };
    let plan = planned(&silent_standby(1_600, 30.0, &ready));
    let (next, _) = plan.view_to_record().expect("a view");
    assert_eq!(next.synchronous, [id(3)].into(), "{plan}");
}

#[test]
fn report_of_a_continuing_silence_is_significant() {
    let report = |silent_ms| {
        silent_standby(silent_ms, 1.0, &peer(3))
            .report_of(1)
            .clone()
    };
    assert!(!report(400).differs_significantly(&report(300)));
    assert!(report(600).differs_significantly(&report(550)));
}
