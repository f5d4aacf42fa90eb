//! Nodes killed in mid-operation and restarted from their volumes, and resyncs over slow links.

use std::time::Duration;

use standby_core::replica::{LinkState, RoleKind};

use super::cluster::{Cluster, HEALED_MS};
use crate::limits::PRIMARY_SILENT_MS;

/// A number of commands that the log retains for an absent node.
const KEPT: usize = 80;
/// A number of commands after which the start of the log has been released.
pub const RELEASED_AFTER: usize = 500;

#[test]
fn standby_killed_mid_stream_resumes_from_its_log() {
    let mut cluster = Cluster::of_three(20, 3);
    for at in 1..20 {
        for step in 0..20 {
            cluster.write(0);
            if step == at {
                cluster.kill(1);
            }
            cluster.step();
        }
        cluster.start(1);
        cluster.write_all(0, 1);
    }
    assert_eq!(cluster.acknowledged(), 19 * 21);
    cluster.check(0);
}

#[test]
fn acknowledged_writes_survive_a_killed_primary() {
    let mut acknowledged = 0;
    for at in 0..14 {
        let mut cluster = Cluster::of_three(30 + at, 3);
        for _ in 0..=at * 2 {
            cluster.write(0);
            cluster.write(0);
            cluster.step();
        }
        cluster.kill(0);
        acknowledged += cluster.acknowledged();
        cluster.abandon_writes();
        cluster.promote(1, &[1, 2]);
        cluster.pair(1, 2);
        cluster.start(0);
        cluster.write_all(1, 10);
        cluster.check(1);
    }
    assert!(acknowledged > 50, "only {acknowledged}");
}

#[test]
fn nodes_reconnect_from_stored_addresses_after_a_full_restart() {
    for order in [[0, 1, 2], [2, 1, 0], [1, 2, 0]] {
        let mut cluster = Cluster::of_three(50, 3);
        cluster.write_all(0, 100);
        for at in 0..3 {
            cluster.kill(at);
        }
        for at in order {
            cluster.start(at);
            cluster.pass(300);
        }
        let role = cluster.status(0).expect("the node is running").role;
        assert_eq!(
            role,
            RoleKind::Restarted,
            "it led the stored epoch before the restart"
        );
        // The view is pushed only to the primary.
        cluster.promote(0, &[0]);
        for at in [1, 2] {
            cluster.until("a follower of the new epoch", HEALED_MS, |now| {
                let status = now.status(at).expect("the node is running");
                let link = status.primary_link.map(|link| link.state);
                let epoch = status.view.map(|view| view.epoch.0);
                (epoch, link) == (Some(3), Some(LinkState::Up))
            });
        }
        cluster.pair(0, 1);
        cluster.write_all(0, 10);
        cluster.check(0);
    }
}

/// Three nodes, of which the third needs a snapshot. Its link to the primary has a latency of
/// `latency_ms`, so the transfer takes a while.
fn cluster_needing_snapshot(seed: u64, latency_ms: u64) -> Cluster {
    let mut cluster = Cluster::of_three(seed, 3);
    cluster.kill(2);
    cluster.write_all(0, RELEASED_AFTER);
    let far = Duration::from_millis(latency_ms);
    cluster.sim.set_link_latency("n0", "n2", far);
    cluster.start(2);
    cluster
}

pub fn wait_for_chunks(cluster: &mut Cluster, chunks: usize) {
    let store = cluster.store(2);
    cluster.until("snapshot chunks", HEALED_MS, |_| {
        store.lock().chunks >= chunks
    });
    assert_eq!(store.lock().restored, 0, "the snapshot is still incomplete");
}

#[test]
fn snapshot_completes_over_a_high_latency_link() {
    for latency_ms in [60, 130, 300] {
        let mut cluster = cluster_needing_snapshot(80, latency_ms);
        let store = cluster.store(2);
        cluster.until("a restored snapshot", HEALED_MS, |_| {
            store.lock().restored == 1
        });
        cluster.write_all(0, 5);
        cluster.check(0);
    }
}

#[test]
fn message_slower_than_the_silence_timeout_arrives() {
    // The whole retained log fits in one message.
    let mut cluster = Cluster::of_three(90, 3);
    cluster.kill(2);
    cluster.write_all(0, KEPT);
    cluster.links.slow("n2", 4);
    cluster.start(2);
    let commit = cluster
        .live(0)
        .expect("the node is running")
        .shared
        .commit();
    let took_ms = cluster.until("the whole log", 60_000, |now| {
        now.status(2).is_some_and(|status| status.durable >= commit)
    });
    assert!(took_ms > PRIMARY_SILENT_MS, "{took_ms}");
    assert_eq!(cluster.store(2).lock().restored, 0, "no snapshot was used");
}

#[test]
fn log_replicates_over_a_slow_high_latency_link() {
    let mut cluster = Cluster::of_three(92, 3);
    cluster.kill(2);
    cluster.write_all(0, KEPT);
    cluster.links.slow("n2", 8);
    let far = Duration::from_millis(300);
    cluster.sim.set_link_latency("n0", "n2", far);
    cluster.start(2);
    let commit = cluster
        .live(0)
        .expect("the node is running")
        .shared
        .commit();
    cluster.until("the whole log", 120_000, |now| {
        now.status(2).is_some_and(|status| status.durable >= commit)
    });
}

#[test]
fn snapshot_completes_over_a_slow_link() {
    let mut cluster = cluster_needing_snapshot(95, 40);
    cluster.links.slow("n2", 20);
    let store = cluster.store(2);
    cluster.until("a restored snapshot", 120_000, |_| {
        store.lock().restored == 1
    });
}

#[test]
fn node_killed_during_a_restore_gets_a_new_snapshot() {
    for chunks in [1, 2, 20, 40] {
        let mut cluster = cluster_needing_snapshot(60, 40);
        wait_for_chunks(&mut cluster, chunks);
        cluster.kill(2);
        cluster.write_all(0, 5);
        cluster.start(2);
        let store = cluster.store(2);
        cluster.until("a restored snapshot", HEALED_MS, |_| {
            store.lock().restored == 1
        });
        cluster.check(0);
    }
}

#[test]
fn primary_killed_during_a_snapshot_leaves_no_partial_state() {
    for chunks in [1, 2, 20, 40] {
        let mut cluster = cluster_needing_snapshot(70, 40);
        wait_for_chunks(&mut cluster, chunks);
        cluster.kill(0);
        cluster.until("the receiver to exit", HEALED_MS, |now| now.exits(2) == 1);
        cluster.promote(1, &[1, 2]);
        let store = cluster.store(2);
        cluster.until("a restored snapshot", HEALED_MS, |_| {
            store.lock().restored == 1
        });
        cluster.pair(1, 2);
        cluster.start(0);
        cluster.write_all(1, 10);
        cluster.check(1);
    }
}

#[test]
fn snapshot_times_out_in_a_partition_and_restarts() {
    for (chunks, one_way) in [(1, true), (20, false), (40, true)] {
        let mut cluster = cluster_needing_snapshot(80, 40);
        wait_for_chunks(&mut cluster, chunks);
        if one_way {
            cluster.partition_one_way(0, 2);
        } else {
            cluster.partition(0, 2);
        }
        let waited_ms = cluster.until("the receiver to exit", HEALED_MS, |now| now.exits(2) == 1);
        let limit_ms = PRIMARY_SILENT_MS;
        assert!(waited_ms <= limit_ms + 100, "{waited_ms} ms");
        cluster.heal(0, 2);
        let store = cluster.store(2);
        cluster.until("a restored snapshot", HEALED_MS, |_| {
            store.lock().restored == 1
        });
        cluster.check(0);
    }
}
