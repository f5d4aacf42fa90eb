//! Writes and linearizable reads that are submitted to any node (V14).

use std::sync::atomic::Ordering;

use bytes::Bytes;
use standby_core::forward::{Ticket, origin};
use standby_core::replica::Input;
use standby_etcd::command;
use standby_etcd::pb::etcdserverpb::PutRequest;
use standby_interface::ReplicationError;
use tokio::sync::oneshot;

use super::cluster::{Cluster, HEALED_MS};
use crate::limits::PRUNE_EVERY_MS;
use crate::replication::{Command, Notification};

type Barrier = oneshot::Receiver<Result<(), ReplicationError>>;

/// Submits a write to each of `nodes` per step.
fn forward_on(cluster: &mut Cluster, nodes: &[usize], steps: usize) {
    for _ in 0..steps {
        for at in nodes {
            cluster.forward(*at);
        }
        cluster.step();
    }
}

fn await_answers(cluster: &mut Cluster) {
    cluster.until("answers", HEALED_MS, |now| now.waiting() == 0);
}

#[track_caller]
fn assert_all_acknowledged(mut cluster: Cluster, count: usize, primary: usize) {
    await_answers(&mut cluster);
    assert_eq!(cluster.failures, []);
    assert_eq!(cluster.acknowledged(), count);
    cluster.check(primary);
}

fn send(cluster: &Cluster, at: usize, command: Command) {
    let live = cluster.live(at).expect("the node is running");
    assert!(live.driver.send(command).is_ok());
}

fn begin_read(cluster: &Cluster, at: usize) -> Barrier {
    let (reply, barrier) = oneshot::channel();
    send(cluster, at, Command::ForwardRead(reply));
    barrier
}

fn await_read(cluster: &mut Cluster, mut barrier: Barrier) -> Result<(), ReplicationError> {
    for _ in 0..HEALED_MS {
        if let Ok(result) = barrier.try_recv() {
            return result;
        }
        cluster.step();
    }
    panic!("the read was not answered");
}

fn commands(cluster: &Cluster, at: usize) -> usize {
    cluster.store(at).lock().now.commands.len()
}

/// A node's counts of committed, refused and unknown writes.
fn outcomes(cluster: &Cluster, at: usize) -> [u64; 3] {
    let shared = cluster.live(at).expect("the node is running").shared;
    let writes = &shared.meters.forwarded_writes;
    [&writes.committed, &writes.refused, &writes.unknown].map(prometheus::IntCounter::get)
}

#[test]
fn writes_in_flight_on_every_node_survive_a_failover() {
    let mut cluster = Cluster::of_three(600, 5);
    forward_on(&mut cluster, &[0, 1, 2], 15);
    cluster.partition(0, 1);
    cluster.partition(0, 2);
    forward_on(&mut cluster, &[0, 1, 2], 5);
    cluster.promote(1, &[1, 2]);
    forward_on(&mut cluster, &[0, 1, 2], 5);
    cluster.pair(1, 2);
    cluster.heal(0, 1);
    cluster.heal(0, 2);
    assert_all_acknowledged(cluster, 75, 1);
}

#[test]
fn switchover_refuses_no_write() {
    let mut cluster = Cluster::of_three(601, 5);
    forward_on(&mut cluster, &[0, 1, 2], 15);
    let epoch = cluster.live(0).expect("it runs").role.borrow().epoch;
    send(&cluster, 0, Command::Input(Input::StepDown(epoch)));
    forward_on(&mut cluster, &[0, 1, 2], 10);
    cluster.promote(1, &[0, 1, 2]);
    cluster.pair(1, 0);
    assert_all_acknowledged(cluster, 75, 1);
}

#[test]
fn writes_are_not_doubled_by_a_reconnect() {
    let mut cluster = Cluster::of_three(602, 5);
    forward_on(&mut cluster, &[2], 1);
    await_answers(&mut cluster);
    cluster.set_hanging(1, true);
    forward_on(&mut cluster, &[2], 20);
    cluster.partition(0, 2);
    cluster.pass(1_500);
    cluster.heal(0, 2);
    cluster.pass(1_000);
    cluster.set_hanging(1, false);
    assert_all_acknowledged(cluster, 21, 0);
}

#[test]
fn read_on_a_lagging_follower_waits_for_acknowledged_writes() {
    let mut cluster = Cluster::of_three(603, 5);
    cluster.set_hanging(2, true);
    cluster.write_all(0, 10);
    let mut barrier = begin_read(&cluster, 2);
    cluster.pass(200);
    assert!(barrier.try_recv().is_err(), "answered before its disk");
    cluster.set_hanging(2, false);
    assert_eq!(await_read(&mut cluster, barrier), Ok(()));
    assert_eq!(commands(&cluster, 2), 10);
}

#[test]
fn read_through_a_replaced_primary_waits_for_the_new_one() {
    let mut cluster = Cluster::new(604, 4, 1..=5);
    cluster.first(0);
    cluster.pair(0, 1);
    cluster.pass(100);
    for (one, other) in [(0, 1), (0, 2), (3, 1), (3, 2)] {
        cluster.partition(one, other);
    }
    cluster.promote(1, &[1, 2]);
    cluster.pair_among(1, 2, &[1, 2]);
    cluster.write_all(1, 10);
    let mut barrier = begin_read(&cluster, 3);
    cluster.pass(500);
    assert!(barrier.try_recv().is_err(), "answered without proof");
    for (one, other) in [(0, 1), (0, 2), (3, 1), (3, 2)] {
        cluster.heal(one, other);
    }
    assert_eq!(await_read(&mut cluster, barrier), Ok(()));
    assert_eq!(commands(&cluster, 3), 10);
}

#[test]
fn primary_with_a_full_disk_refuses_forwarded_writes() {
    let mut cluster = Cluster::of_three(605, 5);
    let shared = cluster.live(0).expect("the node is running").shared;
    shared.disk.is_full.store(true, Ordering::Relaxed);
    forward_on(&mut cluster, &[2], 1);
    await_answers(&mut cluster);
    let failures = &cluster.failures;
    let is_refused = matches!(failures[..], [ReplicationError::DiskFull { .. }]);
    assert!(is_refused, "{failures:?}");
    assert_eq!(outcomes(&cluster, 2), [0, 1, 0]);
    assert_eq!(commands(&cluster, 0), 0);
}

#[test]
fn primary_stores_the_followers_level_before_it_appends_its_command() {
    let mut cluster = Cluster::new(606, 3, 1..=3);
    (0..3).for_each(|at| cluster.install(at, crate::replication::Capabilities { level_max: 6 }));
    cluster.first(0);
    cluster.pair(0, 1);
    let level = |now: &Cluster, at| now.live(at).map(|live| live.shared.level());
    let raise = Command::Notification(Notification::RaiseLevel(6));
    send(&cluster, 2, raise);
    cluster.until("the level", HEALED_MS, |now| level(now, 2) == Some(6));
    assert_eq!(level(&cluster, 0), Some(5));
    forward_on(&mut cluster, &[2], 1);
    await_answers(&mut cluster);
    assert_eq!((cluster.acknowledged(), level(&cluster, 0)), (1, Some(6)));
}

#[test]
fn abandoned_writes_are_not_sent_later() {
    let mut cluster = Cluster::of_three(608, 5);
    cluster.partition(0, 2);
    forward_on(&mut cluster, &[2], 10);
    cluster.abandon_writes();
    cluster.pass(1_500 + PRUNE_EVERY_MS);
    cluster.heal(0, 2);
    forward_on(&mut cluster, &[2], 1);
    await_answers(&mut cluster);
    assert_eq!((cluster.acknowledged(), commands(&cluster, 2)), (1, 1));
}

#[test]
fn write_whose_entry_a_snapshot_covers_has_an_unknown_outcome() {
    let mut cluster = Cluster::of_three(609, 2);
    forward_on(&mut cluster, &[2], 1);
    await_answers(&mut cluster);
    cluster.set_hanging(1, true);
    forward_on(&mut cluster, &[2], 1);
    cluster.pass(50);
    cluster.partition(0, 2);
    cluster.set_hanging(1, false);
    // The primary releases its log once the connection is gone.
    cluster.until("a closed connection", HEALED_MS, |now| {
        let peers = now.status(0).expect("the node is running").peers;
        peers.iter().filter(|peer| peer.session.is_some()).count() == 1
    });
    for _ in 0..500 {
        cluster.write(0);
        cluster.step();
    }
    cluster.until("the primary's writes", HEALED_MS, |now| now.waiting() == 1);
    cluster.heal(0, 2);
    await_answers(&mut cluster);
    assert_eq!(cluster.failures, [ReplicationError::RoleLost]);
    assert_eq!(outcomes(&cluster, 2), [1, 0, 1]);
    assert_eq!(commands(&cluster, 2), 502, "it took effect once");
    cluster.check(0);
}

/// The stored form of a forwarded put, which every release must read as the plain command.
#[test]
fn etcd_command_decodes_with_its_origin() {
    let stored = b"\x01\x0a\x06\x0a\x01k\x12\x01v\xfa\x7f\x10\x07\0\0\0\0\0\0\0\x09\0\0\0\0\0\0\0";
    let put = command::Command::Put(PutRequest {
        key: "k".into(),
        value: "v".into(),
        ..PutRequest::default()
    });
    let encoded = origin::append(&command::encode(put.clone()), 7, Ticket(9));
    assert_eq!(encoded, stored[..]);
    assert_eq!(command::decode(Bytes::from_static(stored)), Ok(put));
}
