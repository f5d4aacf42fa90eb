//! Moves away from slow nodes, which begin only after a quick read of the view.

use standby_api::reasons::Phase;
use standby_core::{Latency, Micros};
use standby_operator_core::model::{Observation, WriteStall};
use standby_operator_core::reconciler::Effect;

use super::driver::Driver;
use crate::planner::black_holes::{ALL, TO_PRIMARY, TO_STANDBY, black_holes};
use crate::planner::shortages::{cpu, link, lossy, starved, throttled};
use crate::support::{ObservationExt, healthy_view, id};

/// The leader after it has seen `change` and made every read that it wanted.
fn after(change: impl FnOnce(&mut Observation)) -> Driver {
    let mut driver = Driver::steady();
    let healthy = Some(Latency {
        mean: Micros::from_millis(2),
        ..Latency::default()
    });
    let primary = driver.world.report_of(1);
    primary.sync_latency = healthy;
    for peer in &mut primary.peers {
        (peer.latency, peer.complete) = (healthy, true);
    }
    change(&mut driver.world);
    for _ in 0..2 {
        driver.start();
        if matches!(driver.effects.last(), Some(Effect::ReadView(_))) {
            driver.view_read(&healthy_view(), "41");
            break;
        }
    }
    driver
}

fn swaps_standby(driver: &Driver) -> bool {
    matches!(driver.effects.last(), Some(Effect::WriteView(_)))
        && driver.pending_view().synchronous == [id(3)].into()
}

#[test]
fn only_lasting_slowness_moves_the_standby_into_the_zone_of_the_primary() {
    // The zone of the replica, whether the standby has stalled, and for how long it has been slow.
    let cases = [
        ("zone-3", true, 0, true),
        ("zone-2", true, 0, true),
        ("zone-1", true, 0, false),
        ("zone-1", true, 14, false),
        ("zone-3", false, 5, true),
        ("zone-1", false, 14, false),
        ("zone-1", false, 15, true),
    ];
    for (zone, stalled, seconds, swaps) in cases {
        let driver = after(|observation| {
            observation.pod_of(3).zone = Some(zone.into());
            let primary = observation.report_of(1);
            primary.peers[1].durable = primary.commit.next();
            primary.peers[0].latency = Some(Latency {
                mean: Micros::from_millis(20),
                slow_for: Micros::from_millis(seconds * 1_000),
                stalled,
            });
            primary.stall = stalled.then(|| WriteStall {
                waiting: Micros::from_millis(300),
                local_disk: false,
                nodes: vec![id(2)],
            });
        });
        assert_eq!(swaps_standby(&driver), swaps, "{zone} {stalled} {seconds}");
    }
}

fn steps_down(driver: &Driver) -> bool {
    driver.count(
        |effect| matches!(effect, Effect::Planned(round) if round.plan.phase == Phase::SwitchingOver),
    ) > 0
}

#[test]
fn a_black_hole_moves_only_the_role_of_the_node_at_fault() {
    let moves = |lost: &[(u32, u32)]| {
        let driver = after(|observation| black_holes(observation, lost));
        (steps_down(&driver), swaps_standby(&driver))
    };
    assert_eq!(moves(&TO_PRIMARY), (true, false));
    assert_eq!(moves(&TO_STANDBY), (false, true));
    assert_eq!(moves(&ALL), (false, false));
}

#[test]
fn a_primary_with_a_shortage_steps_down_unless_all_nodes_share_it() {
    for fault in [throttled, starved, lossy] {
        assert!(steps_down(&after(fault)));
        let shared = after(|observation| {
            fault(observation);
            for (from, to) in [(2, 3), (3, 2)] {
                cpu(observation, from).limit = Some(40);
                link(observation, (from, to), 50, 1_000);
            }
        });
        assert!(!steps_down(&shared) && !swaps_standby(&shared));
    }
}
