//! `synchronousStandbys: 2` through faults and maintenance. A view without a standby is the first
//! half of a promotion, and acknowledges nothing.

use standby_sim::{Layout, Managed};

use super::for_each_seed;
use super::slow_nodes::THROTTLED_MS;

const FOUR: Layout = Layout {
    nodes: 4,
    standbys: 2,
    distance_ms: 0,
};
const THREE: Layout = Layout { nodes: 3, ..FOUR };

/// Writes for `seconds`, after which the cluster must work with this many standbys.
#[track_caller]
fn settle(cluster: &mut Managed, seconds: u64, standbys: usize) {
    cluster.think_ms = 100;
    cluster.write_for(seconds * 1_000);
    assert!(cluster.is_healthy() && cluster.write_for(500) > 0);
    assert_eq!(cluster.standbys().len(), standbys);
}

#[test]
fn four_nodes_lose_nothing_and_keep_writing_when_any_two_are_destroyed() {
    for (one, other) in [(0, 1), (0, 2), (0, 3), (1, 2), (1, 3), (2, 3)] {
        for_each_seed(FOUR, |cluster| {
            cluster.destroy(one);
            cluster.destroy(other);
            settle(cluster, 5, 1);
            cluster.heal();
            settle(cluster, 20, 2);
            assert!(cluster.new_views().len() <= 4, "{:?}", cluster.new_views());
        });
    }
}

#[test]
fn a_failover_resumes_with_two_standbys() {
    for_each_seed(FOUR, |cluster| {
        cluster.power_off(cluster.primary());
        settle(cluster, 4, 2);
        assert_eq!(cluster.new_views(), [0, 2]);
    });
}

#[test]
fn a_swap_keeps_the_other_standby() {
    let slow_down = |cluster: &mut Managed, node| cluster.slow_down_disk(node, THROTTLED_MS);
    for fault in [Managed::hang_disk, Managed::evict, slow_down] {
        for_each_seed(FOUR, |cluster| {
            let standbys = cluster.standbys();
            let replica = cluster.replicas()[0];
            fault(cluster, standbys[0]);
            settle(cluster, 10, 2);
            let now = cluster.standbys();
            assert!(now.contains(&standbys[1]) && now.contains(&replica));
            assert_eq!(cluster.new_views(), [2]);
        });
    }
}

#[test]
fn a_switchover_reaches_any_node_and_keeps_three_copies() {
    for (at, views) in [(0, &[0, 2][..]), (1, &[0, 2]), (2, &[2, 0, 2])] {
        for_each_seed(FOUR, |cluster| {
            let target = [cluster.standbys(), cluster.replicas()].concat()[at];
            cluster.switch_over_to(target);
            settle(cluster, 3, 2);
            assert_eq!(
                (cluster.primary(), &cluster.new_views()[..]),
                (target, views)
            );
        });
    }
}

#[test]
fn a_rolling_restart_switches_over_once_and_keeps_three_copies_if_there_is_a_spare_node() {
    for (layout, starts) in [(FOUR, 8), (THREE, 6)] {
        for_each_seed(layout, |cluster| {
            cluster.restart_all();
            settle(cluster, 60, 2);
            let views = cluster.new_views();
            assert_eq!(cluster.starts(), starts);
            assert_eq!(views.iter().filter(|standbys| **standbys == 0).count(), 1);
            assert!(
                views.len() <= 8 && views.contains(&1) == (layout.nodes == 3),
                "{views:?}"
            );
        });
    }
}

#[test]
fn the_host_of_the_primary_can_be_drained() {
    for layout in [FOUR, THREE] {
        for_each_seed(layout, |cluster| {
            let old = cluster.primary();
            cluster.cordon(old);
            settle(cluster, 5, 2);
            assert_ne!(cluster.primary(), old);
            cluster.evict(old);
            settle(cluster, 10, layout.nodes - 2);
            assert!(cluster.new_views().len() <= 3, "{:?}", cluster.new_views());
        });
    }
}

#[test]
fn the_standbys_follow_changes_of_the_spec() {
    for_each_seed(FOUR, |cluster| {
        cluster.switch_over_to(3);
        settle(cluster, 3, 2);
        for (instances, standbys) in [(3, 2), (3, 1), (3, 2), (2, 1), (4, 2)] {
            cluster.change_spec(|spec| {
                (spec.instances, spec.synchronous_standbys) = (instances, standbys);
            });
            settle(cluster, 20, usize::try_from(standbys).unwrap());
            assert_eq!(
                i32::try_from(cluster.replicas().len()),
                Ok(instances - standbys - 1)
            );
        }
    });
}
