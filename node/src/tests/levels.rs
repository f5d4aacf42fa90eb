//! Format levels between nodes.

use standby_core::replica::LinkState;

use super::cluster::{Cluster, HEALED_MS};
use crate::replication::{Capabilities, Command, Notification};

fn older_build() -> Capabilities {
    Capabilities { level_max: 5 }
}

fn newer_build() -> Capabilities {
    Capabilities { level_max: 6 }
}

/// A primary and a standby that support level 6, and a replica of the given build.
fn cluster_with(seed: u64, replica: Capabilities) -> Cluster {
    let mut cluster = Cluster::new(seed, 3, 1..=3);
    for (at, build) in [newer_build(), newer_build(), replica]
        .into_iter()
        .enumerate()
    {
        cluster.install(at, build);
    }
    cluster.first(0);
    cluster.pair(0, 1);
    cluster.write_all(0, 5);
    cluster.until("the replica", HEALED_MS, |now| commands(now, 2) == 5);
    cluster
}

fn level(cluster: &Cluster, at: usize) -> Option<u32> {
    cluster.live(at).map(|live| live.shared.level())
}

fn commands(cluster: &Cluster, at: usize) -> usize {
    cluster.store(at).lock().now.commands.len()
}

fn raise_on_primary(cluster: &mut Cluster) {
    let primary = cluster.live(0).expect("the node is running");
    let raise = Command::Notification(Notification::RaiseLevel(6));
    assert!(primary.driver.send(raise).is_ok());
    cluster.until("the stored level", 100, |now| level(now, 0) == Some(6));
}

#[test]
fn follower_stores_the_level_before_it_takes_later_entries() {
    let mut cluster = cluster_with(500, newer_build());
    cluster.set_hanging(2, true);
    raise_on_primary(&mut cluster);
    cluster.write_all(0, 5);
    assert_eq!(level(&cluster, 1), Some(6), "before it acknowledged");
    cluster.pass(200);
    let replica = cluster.status(2).expect("the node is running");
    assert_eq!(level(&cluster, 2), Some(5));
    assert_eq!(replica.last.index, replica.durable, "nothing was accepted");
    cluster.set_hanging(2, false);
    cluster.until("the replica", HEALED_MS, |now| commands(now, 2) == 10);
    cluster.kill(2);
    cluster.partition(0, 2);
    cluster.start(2);
    cluster.pass(10);
    assert_eq!(level(&cluster, 2), Some(6), "read from the volume");
    cluster.heal(0, 2);
    cluster.check(0);
}

#[test]
fn follower_below_the_level_gets_nothing_until_it_is_upgraded() {
    let mut cluster = cluster_with(501, older_build());
    raise_on_primary(&mut cluster);
    cluster.write_all(0, 5);
    cluster.pass(1_500);
    assert_eq!((commands(&cluster, 2), level(&cluster, 2)), (5, Some(5)));
    assert_eq!(cluster.exits(2), 0);
    let replica = cluster.status(2).expect("the node is running");
    assert_ne!(
        replica.primary_link.map(|link| link.state),
        Some(LinkState::Up)
    );
    let peers = cluster.status(0).expect("the node is running").peers;
    assert_eq!(peers.len(), 1, "only the standby: {peers:?}");
    cluster.kill(2);
    cluster.install(2, newer_build());
    cluster.start(2);
    cluster.until("the replica", HEALED_MS, |now| commands(now, 2) == 10);
    assert_eq!(level(&cluster, 2), Some(6));
    cluster.check(0);
}
