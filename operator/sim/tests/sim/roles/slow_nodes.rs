//! Slow disks and links: how fast the write rate recovers, and what must move no role.

use standby_sim::{Layout, Managed};

use super::for_each_seed;

const THREE: Layout = Layout {
    nodes: 3,
    standbys: 1,
    distance_ms: 0,
};
/// A disk that is limited to 30 writes a second needs two for each sync.
pub const THROTTLED_MS: u64 = 66;
const QUARTER_HOUR_MS: u64 = 900_000;

/// Checks that 80 % of the write rate is back within `limit_ms`, through exactly these views.
#[track_caller]
fn assert_recovers(limit_ms: u64, views: &[usize], fault: impl Fn(&mut Managed)) {
    let mut times = for_each_seed(THREE, |cluster| {
        let rate = cluster.write_for(1_000);
        let start = cluster.now_ms();
        fault(cluster);
        while cluster.write_for(1_000) * 10 < rate * 8 || cluster.new_views().is_empty() {
            assert!(cluster.now_ms() - start < limit_ms, "no recovery");
        }
        let took = cluster.now_ms() - start;
        cluster.think_ms = 100;
        cluster.write_for(70_000);
        assert_eq!(cluster.new_views(), views);
        took
    });
    times.sort_unstable();
    eprintln!("recovered after {times:?} ms");
    assert!(times.iter().all(|took| *took <= limit_ms));
}

#[test]
fn a_standby_with_a_slow_disk_is_replaced_within_10_s() {
    assert_recovers(10_000, &[1], |cluster| {
        cluster.slow_down_disk(cluster.standbys()[0], THROTTLED_MS);
    });
}

#[test]
fn a_primary_with_a_slow_disk_switches_over_within_30_s() {
    assert_recovers(30_000, &[0, 1], |cluster| {
        cluster.slow_down_disk(cluster.primary(), THROTTLED_MS);
    });
}

/// Each simulated loss costs 200 ms, so 1 % slows writes about as much as 5 % does with real TCP.
#[test]
fn a_standby_with_a_lossy_or_slow_link_is_replaced_within_30_s() {
    for (loss_percent, jitter_ms) in [(1, 0), (5, 0), (0, 50)] {
        assert_recovers(30_000, &[1], |cluster| {
            cluster.degrade_links(cluster.standbys()[0], loss_percent, jitter_ms);
        });
    }
}

#[test]
fn a_stalled_or_silent_standby_stops_writes_for_half_a_second() {
    for fault in [Managed::hang_disk, Managed::power_off] {
        let mut gaps = for_each_seed(THREE, |cluster| {
            fault(cluster, cluster.standbys()[0]);
            cluster.write_for(2_000);
            assert_eq!(cluster.new_views(), [1]);
            cluster.longest_gap_ms()
        });
        gaps.sort_unstable();
        eprintln!("gaps of {gaps:?} ms");
        assert!(gaps[gaps.len() / 2] <= 500);
    }
}

#[test]
fn a_hung_replica_does_not_replace_a_stalled_standby() {
    for_each_seed(THREE, |cluster| {
        let standby = cluster.standbys()[0];
        let replica = cluster.replicas()[0];
        // The replica has synced everything when its disk hangs.
        cluster.think_ms = 100;
        cluster.write_for(500);
        cluster.hang_disk(replica);
        cluster.pause(standby, 600);
        cluster.write_for(5_000);
        assert_eq!(
            (cluster.standbys(), cluster.new_views()),
            (vec![standby], vec![1])
        );
        assert!(cluster.write_for(1_000) > 0);
    });
}

#[test]
fn no_swap_begins_without_the_api_server() {
    for_each_seed(THREE, |cluster| {
        cluster.stop_api();
        cluster.pause(cluster.standbys()[0], 600);
        cluster.write_for(1_000);
        // As a pending standby, the replica would now block writes.
        cluster.power_off(cluster.replicas()[0]);
        assert!(cluster.write_for(1_000) > 100);
    });
}

#[test]
fn equally_slow_disks_and_distant_nodes_move_no_role() {
    for_each_seed(THREE, |cluster| {
        (0..3).for_each(|node| cluster.slow_down_disk(node, THROTTLED_MS));
        cluster.write_for(120_000);
        assert!(cluster.new_views().is_empty());
    });
    for_each_seed(
        Layout {
            distance_ms: 40,
            ..THREE
        },
        |cluster| {
            cluster.write_for(120_000);
            assert!(cluster.new_views().is_empty());
        },
    );
}

#[test]
fn hiccups_of_every_node_move_no_role() {
    for_each_seed(THREE, |cluster| {
        cluster.think_ms = 10;
        for round in 0..60 {
            cluster.pause(round % 3, 250);
            cluster.write_for(700);
        }
        assert!(cluster.new_views().is_empty());
    });
}

#[test]
#[ignore = "long: run by cargo xtask test --full"]
fn jitter_and_pauses_of_the_primary_cause_at_most_one_swap() {
    for_each_seed(THREE, |cluster| {
        let primary = cluster.primary();
        let end = cluster.now_ms() + QUARTER_HOUR_MS;
        cluster.degrade_links(primary, 0, 300);
        while cluster.now_ms() < end {
            cluster.pause(primary, 500);
            cluster.write_for(3_500);
        }
        let views = cluster.new_views();
        assert!(matches!(views[..], [] | [1]), "{views:?}");
    });
}

#[test]
fn slowness_that_follows_the_role_is_rate_limited_across_leaders() {
    for_each_seed(THREE, |cluster| {
        cluster.think_ms = 500;
        for _ in 0..20 {
            cluster.heal();
            cluster.slow_down_disk(cluster.standbys()[0], THROTTLED_MS);
            cluster.write_for(20_000);
            cluster.crash_leader();
        }
        // At once, and after one and three minutes. The next is due after seven.
        assert_eq!(cluster.new_views(), [1; 3]);
    });
}
