//! Resyncs of a state that resumes after an interruption.

use std::sync::atomic::Ordering;
use std::time::Duration;

use standby_core::Index;

use super::cluster::{Cluster, HEALED_MS};
use super::crashes::{RELEASED_AFTER, wait_for_chunks};

/// Commands that the third node holds before it falls behind.
const HELD: usize = 40;

/// Three nodes, of which the third holds `HELD` commands and needs a snapshot for the others.
fn cluster_with_stale_replica(seed: u64) -> Cluster {
    let mut cluster = Cluster::of_three(seed, 3);
    cluster.write_all(0, HELD);
    let store = cluster.store(2);
    cluster.until("the replica", HEALED_MS, |_| {
        store.lock().now.commands.len() == HELD
    });
    cluster.kill(2);
    let now = store.lock().now.clone();
    store.lock().saved = now;
    store.lock().resumable = true;
    cluster.write_all(0, RELEASED_AFTER);
    let far = Duration::from_millis(20);
    cluster.sim.set_link_latency("n0", "n2", far);
    cluster.start(2);
    cluster
}

fn wait_for_restores(cluster: &mut Cluster, count: usize) {
    let store = cluster.store(2);
    cluster.until("a restored snapshot", HEALED_MS, |_| {
        store.lock().restored == count
    });
}

fn applied(cluster: &Cluster) -> Index {
    let live = cluster.live(2).expect("the node is running");
    live.shared.applied()
}

#[test]
fn broken_connection_resumes_without_an_exit_or_a_repeated_chunk() {
    let mut cluster = cluster_with_stale_replica(400);
    let before = cluster.store(2).lock().saved.position.index;
    wait_for_chunks(&mut cluster, 20);
    let live = cluster.live(2).expect("the node is running");
    assert_eq!(applied(&cluster), before, "readable during the restore");
    assert!(live.role.borrow().primary_alive, "ready during the restore");
    cluster.kill(0);
    cluster.pass(500);
    assert_eq!(applied(&cluster), before, "readable after the interruption");
    assert!(!live.role.borrow().primary_alive, "the primary is gone");
    assert_eq!(cluster.store(2).lock().restored, 0);
    cluster.promote(1, &[1, 2]);
    wait_for_restores(&mut cluster, 1);
    assert_eq!(cluster.store(2).lock().chunks, RELEASED_AFTER);
    assert_eq!(cluster.exits(2), 0);
    assert!(live.shared.state.has_holes.load(Ordering::Relaxed));
    cluster.pair(1, 2);
    cluster.start(0);
    cluster.write_all(1, 10);
    cluster.check(1);
}

#[test]
fn receiver_stays_ready_through_a_pause_and_a_view_change() {
    let mut cluster = cluster_with_stale_replica(406);
    wait_for_chunks(&mut cluster, 20);
    let role = cluster.live(2).expect("the node is running").role;
    cluster.hold(0, 2);
    cluster.pass(1_500);
    assert!(role.borrow().primary_alive, "during a pause");
    cluster.promote(0, &[0, 1, 2]);
    cluster.pair(0, 1);
    cluster.pass(20);
    assert!(role.borrow().primary_alive, "in a later epoch");
    assert_eq!(cluster.store(2).lock().restored, 0);
    cluster.release(0, 2);
    wait_for_restores(&mut cluster, 1);
    assert_eq!(cluster.store(2).lock().chunks, RELEASED_AFTER);
    cluster.check(0);
}

#[test]
fn killed_receiver_resumes() {
    let mut cluster = cluster_with_stale_replica(401);
    for chunks in [1, 100, 300] {
        wait_for_chunks(&mut cluster, chunks);
        cluster.kill(2);
        cluster.pass(50);
        cluster.start(2);
    }
    wait_for_restores(&mut cluster, 1);
    assert_eq!(cluster.store(2).lock().chunks, RELEASED_AFTER);
    cluster.check(0);
}

#[test]
fn log_released_during_a_resync_costs_only_a_second_round() {
    let mut cluster = cluster_with_stale_replica(402);
    wait_for_chunks(&mut cluster, 20);
    cluster.hold(0, 2);
    // A primary that needs space keeps no log for the follower.
    let primary = cluster.live(0).expect("the node is running");
    primary.shared.log.space.want(true);
    cluster.write_all(0, 200);
    primary.shared.log.space.want(false);
    cluster.release(0, 2);
    wait_for_restores(&mut cluster, 2);
    assert_eq!(cluster.store(2).lock().chunks, RELEASED_AFTER + 200);
    assert_eq!(cluster.exits(2), 0);
    cluster.write_all(0, 10);
    cluster.check(0);
}

#[test]
fn cursor_that_cannot_be_served_closes_only_its_connection() {
    let mut cluster = cluster_with_stale_replica(403);
    cluster.store(0).lock().bad_cursors = 3;
    wait_for_restores(&mut cluster, 1);
    assert_eq!(cluster.store(0).lock().bad_cursors, 0);
    assert_eq!((cluster.exits(0), cluster.exits(2)), (0, 0));
    cluster.check(0);
}

#[test]
fn interruption_after_the_state_was_discarded_restarts_the_process() {
    let mut cluster = cluster_with_stale_replica(404);
    cluster.store(2).lock().discards = true;
    wait_for_chunks(&mut cluster, 20);
    assert_eq!(applied(&cluster), Index(0));
    cluster.kill(0);
    cluster.until("the receiver to exit", HEALED_MS, |now| now.exits(2) == 1);
    cluster.promote(1, &[1, 2]);
    wait_for_restores(&mut cluster, 1);
    cluster.pair(1, 2);
    cluster.start(0);
    cluster.check(1);
}
