//! Replication over links that are partitioned, one-way, slow or stalled.

use standby_core::replica::LinkState;

use super::cluster::{Cluster, HEALED_MS, Rng};
use crate::limits::{PEER_CONNECT_MS, REDIAL_MAX_MS, VIEW_QUERY_AFTER_MS, VIEW_QUERY_EVERY_MS};

/// Allowance for a few messages at the latencies used here, plus rounding.
const SOME_MESSAGES_MS: u64 = 200;
/// Maximum time for a follower to reconnect once its primary is reachable.
const RECONNECT_MS: u64 = PEER_CONNECT_MS + REDIAL_MAX_MS + SOME_MESSAGES_MS;

fn link(cluster: &mut Cluster, at: usize) -> Option<LinkState> {
    let link = cluster.status(at)?.primary_link?;
    Some(link.state)
}

fn wait_for_link(cluster: &mut Cluster, at: usize, limit_ms: u64) -> u64 {
    cluster.until("a link to the primary", limit_ms, |now| {
        link(now, at) == Some(LinkState::Up)
    })
}

#[test]
fn writes_replicate_in_order_over_slow_links() {
    let mut cluster = Cluster::of_three(1, 150);
    cluster.write_all(0, 200);
    assert_eq!(cluster.acknowledged(), 200);
    cluster.check(0);
}

#[test]
fn cluster_forms_and_commits_over_high_latency_links() {
    for (seed, delay_ms) in [(8, 60), (9, 150)] {
        let mut cluster = Cluster::of_three_with_fixed_delay(seed, delay_ms);
        cluster.write_all(0, 50);
        assert_eq!(cluster.acknowledged(), 50);
        cluster.check(0);
    }
}

#[test]
fn standby_reconnects_promptly_after_a_partition_heals() {
    for (seed, one_way) in [(2, None), (3, Some((0, 1))), (4, Some((1, 0)))] {
        let mut cluster = Cluster::of_three(seed, 5);
        match one_way {
            Some((from, to)) => cluster.partition_one_way(from, to),
            None => cluster.partition(0, 1),
        }
        for _ in 0..50 {
            cluster.write(0);
        }
        cluster.pass(7_000);
        assert_eq!(
            cluster.acknowledged(),
            0,
            "acknowledged without the standby"
        );
        cluster.heal(0, 1);
        wait_for_link(&mut cluster, 1, RECONNECT_MS);
        cluster.check(0);
    }
}

#[test]
fn stalled_link_loses_and_corrupts_nothing() {
    let mut cluster = Cluster::of_three(5, 5);
    for hold_ms in [300, 900, 3_000, 40_000] {
        cluster.hold(0, 1);
        for _ in 0..20 {
            cluster.write(0);
            cluster.pass(hold_ms / 20);
        }
        cluster.release(0, 1);
        wait_for_link(&mut cluster, 1, RECONNECT_MS);
        cluster.write_all(0, 20);
    }
    cluster.check(0);
}

#[test]
fn unreachable_replica_delays_no_write_and_is_disconnected() {
    let mut cluster = Cluster::of_three(6, 5);
    cluster.partition(0, 2);
    for _ in 0..2_000 {
        cluster.write(0);
        cluster.pass(20);
    }
    assert!(cluster.acknowledged() > 1_900);
    let peers = cluster.status(0).expect("the node is running").peers;
    assert_eq!(
        peers.iter().filter(|peer| peer.session.is_some()).count(),
        1
    );
    cluster.heal(0, 2);
    wait_for_link(&mut cluster, 2, RECONNECT_MS);
    cluster.check(0);
}

#[test]
fn replica_learns_the_next_view_from_a_peer() {
    let mut cluster = Cluster::of_three(7, 5);
    cluster.write_all(0, 20);
    cluster.kill(0);
    cluster.promote(1, &[1]);
    let limit_ms = VIEW_QUERY_AFTER_MS + 2 * VIEW_QUERY_EVERY_MS + RECONNECT_MS;
    wait_for_link(&mut cluster, 2, limit_ms);
    cluster.pair(1, 2);
    cluster.write_all(1, 20);
    cluster.start(0);
    cluster.check(1);
}

/// Injects and heals one link fault after another under write load.
fn run_with_link_faults(seed: u64, faults: usize) {
    let mut rng = Rng::new(seed);
    let mut cluster = Cluster::of_three(seed, 1 + rng.below(40));
    for _ in 0..faults {
        let (one, other) = rng.pick(&[(0, 1), (1, 0), (0, 2), (2, 0), (1, 2)]);
        let kind = rng.below(3);
        match kind {
            0 => cluster.partition(one, other),
            1 => cluster.partition_one_way(one, other),
            _ => cluster.hold(one, other),
        }
        let longest_ms = rng.pick(&[200, 2_000, 2_000, 15_000]);
        for _ in 0..=rng.below(longest_ms) / 20 {
            cluster.write(0);
            cluster.pass(20);
        }
        match kind {
            0 | 1 => cluster.heal(one, other),
            _ => cluster.release(one, other),
        }
        cluster.pass(rng.below(1_500));
    }
    let goal = cluster.acknowledged() + 10;
    cluster.until("writes to resume", HEALED_MS, |now| {
        now.write(0);
        now.acknowledged() >= goal
    });
    cluster.check(0);
}

#[test]
fn random_link_faults_lose_no_acknowledged_write() {
    for seed in 100..100 + super::RANDOM_SEEDS {
        run_with_link_faults(seed, 12);
    }
}
