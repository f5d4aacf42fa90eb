//! What clients see when a primary is replaced, or may have been replaced without knowing.

use standby_interface::Role;

use super::cluster::Cluster;
use crate::limits::{
    PEER_CONNECT_MS, PRIMARY_UNANSWERED_MS, PRUNE_EVERY_MS, REPORT_PACE_MS, VIEW_QUERY_AFTER_MS,
    VIEW_QUERY_EVERY_MS,
};

/// Allowance for a few messages at the latencies used here, plus rounding.
const SOME_MESSAGES_MS: u64 = 200;

fn role(cluster: &Cluster, at: usize) -> (Role, bool) {
    let live = cluster.live(at).expect("the node is running");
    let info = live.role.borrow();
    (info.role, info.primary_alive)
}

#[test]
fn isolated_primary_reports_no_leader_to_clients() {
    let mut cluster = Cluster::of_three(300, 5);
    assert_eq!(role(&cluster, 0), (Role::Primary, true));
    cluster.partition(0, 1);
    cluster.pass(PRIMARY_UNANSWERED_MS - SOME_MESSAGES_MS);
    assert_eq!(
        role(&cluster, 0),
        (Role::Primary, true),
        "before the timeout"
    );
    cluster.pass(2 * SOME_MESSAGES_MS);
    assert_eq!(role(&cluster, 0), (Role::Primary, false));
    cluster.heal(0, 1);
    cluster.until(
        "the primary is alive again",
        3 * PRIMARY_UNANSWERED_MS,
        |now| role(now, 0) == (Role::Primary, true),
    );
    cluster.check(0);
}

#[test]
fn partitioned_primary_learns_of_its_successor_from_a_replica() {
    let mut cluster = Cluster::of_three(301, 5);
    cluster.partition(0, 1);
    cluster.partition(0, 2);
    cluster.promote(1, &[1, 2]);
    cluster.pass(PRIMARY_UNANSWERED_MS);
    // The replica follows the new primary, so it does not connect to the old one.
    cluster.heal(0, 2);
    let queries_after_ms = VIEW_QUERY_AFTER_MS + 2 * VIEW_QUERY_EVERY_MS;
    let limit_ms = queries_after_ms + PEER_CONNECT_MS + SOME_MESSAGES_MS;
    cluster.until("a follower", limit_ms, |now| {
        role(now, 0).0 == Role::Follower
    });
    cluster.heal(0, 1);
    cluster.pair(1, 2);
    cluster.write_all(1, 10);
    cluster.check(1);
}

#[test]
fn replaced_primary_with_a_hung_disk_fails_its_requests() {
    let mut cluster = Cluster::of_three(302, 5);
    cluster.set_hanging(0, true);
    for _ in 0..10 {
        cluster.write(0);
        cluster.step();
    }
    assert_eq!(cluster.waiting(), 10);
    cluster.promote(1, &[0, 1, 2]);
    cluster.pass(2 * REPORT_PACE_MS);
    assert_eq!(role(&cluster, 0), (Role::Follower, false));
    assert_eq!(cluster.waiting(), 0, "waiting writes are refused");
    cluster.write(0);
    cluster.pass(2 * REPORT_PACE_MS);
    assert_eq!(cluster.waiting(), 0, "new writes are refused too");
    cluster.pair(1, 2);
    cluster.write_all(1, 10);
    cluster.set_hanging(0, false);
    cluster.check(1);
}

#[test]
fn abandoned_commands_do_not_accumulate_behind_a_hung_disk() {
    let mut cluster = Cluster::of_three(303, 5);
    cluster.set_hanging(0, true);
    for _ in 0..50 {
        cluster.write(0);
        cluster.step();
    }
    cluster.abandon_writes();
    cluster.pass(3 * PRUNE_EVERY_MS);
    let live = cluster.live(0).expect("the node is running");
    assert_eq!(live.proposals.take().len(), 0);
    cluster.set_hanging(0, false);
    cluster.write_all(0, 10);
    cluster.check(0);
}
