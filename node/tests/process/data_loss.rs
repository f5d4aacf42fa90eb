//! Forced promotion with data loss. Clients can detect it, nothing that they saw is reused, and
//! volumes that hold the lost writes are discarded.

use etcd_client::{Client, GetOptions, WatchOptions, WatchStream};
use standby_testkit::LoopbackCluster;

use crate::support::{assert_holds, catch_up, client, create_all, shut_down, start};
use crate::workload::{Workload, Zeo, etcd_key};

async fn watch_from(client: &mut Client, revision: i64) -> WatchStream {
    let options = WatchOptions::new()
        .with_prefix()
        .with_start_revision(revision);
    let mut stream = client.watch("key-", Some(options)).await.expect("watched");
    let created = stream.message().await.expect("the request succeeds");
    assert!(created.expect("the stream is open").created());
    stream
}

/// Waits for the watch to be canceled, and returns its compact revision.
async fn compacted_by(stream: &mut WatchStream) -> i64 {
    let response = stream.message().await.expect("the request succeeds");
    let response = response.expect("the stream is open");
    assert!(
        response.canceled() && response.events().is_empty(),
        "{response:?}"
    );
    response.compact_revision()
}

/// Node 2 is down, and lacks the last 20 of 40 acknowledged writes.
async fn cluster_with_a_stale_node<W: Workload>() -> (LoopbackCluster, W) {
    let mut cluster = start::<W>(3).await;
    let mut first = client::<W>(&cluster, 0).await;
    create_all(&mut first, 0..20).await;
    catch_up(&cluster, 2).await;
    cluster.kill(2).expect("the node is running");
    create_all(&mut first, 20..40).await;
    (cluster, first)
}

/// Leaves only node 2 running. Returns the index up to which writes may be lost.
async fn lose_both_copies(cluster: &mut LoopbackCluster) -> u64 {
    let may_lose = catch_up(cluster, 1).await;
    cluster.kill(0).expect("the node is running");
    // Shut down gracefully, so that the node remembers what was committed.
    shut_down(cluster, 1);
    cluster.start_node(2).await.expect("restart");
    may_lose
}

async fn force_promotion(cluster: &mut LoopbackCluster, may_lose: u64) {
    let promoted = cluster.promote_with_loss(2, may_lose).await;
    promoted.expect("force the promotion");
    // The old standby returns with the lost writes, and discards its volume.
    let exit = cluster.run_until_exit(1).await.expect("the node exits");
    assert!(!exit.success());
    let started = cluster.start_node(1).await;
    started.expect("restart with an empty volume");
    cluster.pair_with(1).await.expect("the node resyncs");
    cluster.wait_serving(2).await.expect("the primary serves");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn zeo_clients_drop_their_caches_after_a_forced_promotion() {
    let (mut cluster, mut first) = cluster_with_a_stale_node::<Zeo>().await;
    let seen = first.0.last_transaction().await.expect("readable");
    let given = first.0.new_oids(100).await.expect("the request succeeds");
    let may_lose = lose_both_copies(&mut cluster).await;
    force_promotion(&mut cluster, may_lose).await;

    let mut left = client::<Zeo>(&cluster, 2).await;
    let last = left.0.last_transaction().await.expect("readable");
    assert!(
        last > seen,
        "a client refuses a server that is behind its cache"
    );
    let changed = left
        .0
        .call("getInvalidations", (seen,))
        .await
        .expect("the request succeeds");
    assert!(changed.is_none(), "the client must drop its whole cache");
    let fresh = left.0.new_oids(100).await.expect("the request succeeds");
    assert!(
        fresh.iter().min() > given.iter().max(),
        "clients keep unused oids"
    );
    catch_up(&cluster, 1).await;
    for at in [1, 2] {
        assert_holds::<Zeo>(&cluster, at, 20).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn etcd_clients_can_detect_data_loss_after_a_forced_promotion() {
    let (mut cluster, mut first) = cluster_with_a_stale_node::<Client>().await;
    let status = first.status().await.expect("the request succeeds");
    let seen = status.header().expect("a header").revision();
    let may_lose = lose_both_copies(&mut cluster).await;
    let mut left = cluster.client(2).await;
    // A client that saw the lost writes starts a watch before the promotion.
    let mut early = watch_from(&mut left, seen + 1).await;
    // Use a status call: the restarted node serves no reads until it learns the commit index.
    let before = left.status().await.expect("the request succeeds");

    force_promotion(&mut cluster, may_lose).await;

    let compacted = compacted_by(&mut early).await;
    assert!(compacted > seen, "{compacted} must be above {seen}");
    let all = GetOptions::new().with_prefix();
    let after = left.get("key-", Some(all)).await.expect("readable");
    assert_eq!(after.kvs().len(), 20);
    let old = before.header();
    let new = after.header();
    let old = old.expect("a header");
    let new = new.expect("a header");
    assert_ne!(old.cluster_id(), new.cluster_id());
    assert_ne!(old.member_id(), new.member_id());
    assert_eq!(new.revision(), compacted);
    let status = left.status().await.expect("the request succeeds");
    assert_eq!(status.leader(), new.member_id());

    let mut late = watch_from(&mut left, seen + 1).await;
    assert_eq!(compacted_by(&mut late).await, compacted);
    let options = GetOptions::new().with_revision(seen);
    let error = left.get(etcd_key(0), Some(options)).await;
    let error = error.expect_err("the revision was lost").to_string();
    assert!(error.contains("has been compacted"), "{error}");

    let mut next = watch_from(&mut left, compacted + 1).await;
    let put = left
        .put(etcd_key(50), "value", None)
        .await
        .expect("acknowledged");
    assert_eq!(put.header().expect("a header").revision(), compacted + 1);
    let event = next
        .message()
        .await
        .expect("the request succeeds")
        .expect("open");
    assert_eq!(event.events().len(), 1);
    // The standby reports the same cluster ID.
    catch_up(&cluster, 1).await;
    let mut standby = cluster.client(1).await;
    let options = GetOptions::new().with_prefix().with_serializable();
    let there = standby.get("key-", Some(options)).await;
    let there = there.expect("readable");
    let there = there.header().expect("a header");
    assert_eq!(there.cluster_id(), new.cluster_id());
}
