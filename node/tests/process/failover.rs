//! Failover and resync. No acknowledged write is lost.

use crate::support::{assert_holds, catch_up, client, create_all, start, take_over, value};
use crate::workload::Workload;

for_each_interface!(
    standby_has_every_acknowledged_write_after_a_primary_kill,
    write_without_the_standby_is_unacknowledged_and_truncated,
    empty_node_resyncs_and_can_be_promoted,
);

async fn standby_has_every_acknowledged_write_after_a_primary_kill<W: Workload>() {
    let mut cluster = start::<W>(3).await;
    create_all(&mut client::<W>(&cluster, 0).await, 0..200).await;
    cluster.kill(0).expect("the node is running");
    take_over(&mut cluster, 1, 2).await;
    let mut second = client::<W>(&cluster, 1).await;
    assert_eq!(second.read(199).await.expect("readable"), Some(value(199)));
    assert_holds::<W>(&cluster, 1, 200).await;
    create_all(&mut second, 200..300).await;

    // The old primary returns as a follower, and can be promoted again.
    cluster.start_node(0).await.expect("restart");
    let paired = cluster.pair_with(0).await;
    paired.expect("the old primary catches up");
    cluster.kill(1).expect("the node is running");
    take_over(&mut cluster, 0, 2).await;
    let last = client::<W>(&cluster, 0).await.read(299).await;
    assert_eq!(last.expect("readable"), Some(value(299)));
    assert_holds::<W>(&cluster, 0, 300).await;
}

async fn write_without_the_standby_is_unacknowledged_and_truncated<W: Workload>() {
    let mut cluster = start::<W>(3).await;
    let mut first = client::<W>(&cluster, 0).await;
    create_all(&mut first, 0..10).await;
    let before = catch_up(&cluster, 1).await;
    cluster.kill(1).expect("the node is running");
    let waiting = tokio::spawn(async move { first.create(1_000, value(1_000)).await });
    let written = cluster.wait(0, "an uncommitted entry", |r| {
        r.durable_index > before.max(r.commit_index)
    });
    written.await.expect("the write reaches the primary's log");
    cluster.kill(0).expect("the node is running");
    assert!(
        waiting.await.expect("no panic").is_err(),
        "an unacknowledged write fails"
    );
    // Only the primary's disk has the tail; the standby is promoted without it.
    cluster.start_node(1).await.expect("restart");
    take_over(&mut cluster, 1, 2).await;
    create_all(&mut client::<W>(&cluster, 1).await, 10..20).await;

    cluster.start_node(0).await.expect("restart");
    let paired = cluster.pair_with(0).await;
    paired.expect("the old primary truncates its log and catches up");
    catch_up(&cluster, 0).await;
    assert_holds::<W>(&cluster, 0, 20).await;
}

async fn empty_node_resyncs_and_can_be_promoted<W: Workload>() {
    let mut cluster = start::<W>(3).await;
    let mut first = client::<W>(&cluster, 0).await;
    create_all(&mut first, 0..50).await;
    cluster.kill(2).expect("the node is running");
    std::fs::remove_dir_all(cluster.node(2).data_dir()).expect("remove the volume");
    create_all(&mut first, 50..100).await;
    let started = cluster.start_node(2).await;
    started.expect("restart with an empty volume");
    cluster.pair_with(2).await.expect("the node resyncs");
    cluster.kill(0).expect("the node is running");
    take_over(&mut cluster, 2, 1).await;
    let last = client::<W>(&cluster, 2).await.read(99).await;
    assert_eq!(last.expect("readable"), Some(value(99)));
    assert_holds::<W>(&cluster, 2, 100).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn etcd_follower_refuses_writes_and_linearizable_reads_like_a_learner() {
    let cluster = start::<etcd_client::Client>(2).await;
    let mut standby = cluster.client(1).await;
    for refused in [
        standby.put("a", "b", None).await.map(drop),
        standby.get("a", None).await.map(drop),
    ] {
        let error = refused.expect_err("only the primary answers").to_string();
        assert!(
            error.contains("etcdserver: rpc not supported for learner"),
            "{error}"
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lease_expires_while_the_standby_keeps_changing() {
    let mut cluster = start::<etcd_client::Client>(3).await;
    let mut client = cluster.client(0).await;
    let started = std::time::Instant::now();
    client.lease_grant(2, None).await.expect("grant");
    for standby in [2, 1].into_iter().cycle() {
        cluster.pair_with(standby).await.expect("swap");
        cluster.wait_serving(0).await.expect("the primary serves");
        if client.leases().await.expect("list").leases().is_empty() {
            break;
        }
        assert!(started.elapsed().as_secs() < 60, "the lease never expires");
        tokio::time::sleep(std::time::Duration::from_millis(100)).await;
    }
    assert!(started.elapsed().as_secs() >= 2, "the lease expired early");
}
