//! Forced promotion with data loss. Clients see a new cluster ID, no revision is reused, and no
//! watch resumes from a lost revision. Volumes that hold the lost writes are discarded.

use std::path::Path;

use etcd_client::{Client, GetOptions, WatchOptions, WatchStream};
use standby_testkit::LoopbackCluster;

fn binary() -> &'static Path {
    Path::new(env!("CARGO_BIN_EXE_standby-node"))
}

async fn put(client: &mut Client, from: usize, to: usize) -> i64 {
    let mut revision = 0;
    for n in from..to {
        let answer = client.put(format!("key-{n:06}"), "value", None).await;
        let answer = answer.expect("acknowledged");
        revision = answer.header().expect("a header").revision();
    }
    revision
}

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

/// Node 2 lacks the last 20 acknowledged writes, and both nodes that have them are down.
async fn cluster_with_lost_writes() -> (LoopbackCluster, i64, u64) {
    let mut cluster = LoopbackCluster::start(binary(), 3, None)
        .await
        .expect("start the cluster");
    let mut first = cluster.client(0).await;
    put(&mut first, 0, 20).await;
    let commit = cluster.report(0).expect("the node is running").commit_index;
    cluster
        .wait(2, "all entries applied", |report| {
            report.applied_index >= commit
        })
        .await
        .expect("the replica catches up");
    cluster.kill(2).expect("the node is running");
    let seen = put(&mut first, 20, 40).await;
    let last = cluster.wait(0, "the last index", |report| {
        report.commit_index >= commit + 20
    });
    let may_lose = last
        .await
        .expect("the primary reports its commit index")
        .log_last_index;
    cluster.kill(0).expect("the node is running");
    // Shut down gracefully, so that the node remembers what was committed.
    cluster.terminate(1).expect("the node is running");
    let exit = cluster.wait_for_exit(1).expect("the node exits");
    assert!(exit.success(), "{exit}");
    cluster.start_node(2).await.expect("restart");
    (cluster, seen, may_lose)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn clients_can_detect_data_loss_after_a_forced_promotion() {
    let (mut cluster, seen, may_lose) = cluster_with_lost_writes().await;
    let mut left = cluster.client(2).await;
    // A client that saw the lost writes starts a watch before the promotion.
    let mut early = watch_from(&mut left, seen + 1).await;
    // Use a status call: the restarted node serves no reads until it learns the commit index.
    let before = left.status().await.expect("the request succeeds");

    let promoted = cluster.promote_with_loss(2, may_lose).await;
    promoted.expect("force the promotion");
    // The old standby returns with the lost writes, and discards its volume.
    cluster.start_node(1).await.expect("restart");
    let exit = cluster.wait_for_exit(1).expect("the node exits");
    assert!(!exit.success());
    cluster
        .start_node(1)
        .await
        .expect("restart with an empty volume");
    cluster.pair_with(1).await.expect("the node resyncs");
    cluster.wait_serving(2).await.expect("the primary serves");

    let compacted = compacted_by(&mut early).await;
    assert!(compacted > seen, "{compacted} must be above {seen}");
    let all = GetOptions::new().with_prefix();
    let after = left.get("key-", Some(all)).await.expect("readable");
    assert_eq!(after.kvs().len(), 20);
    let (old, new) = (before.header(), after.header());
    let (old, new) = (old.expect("a header"), new.expect("a header"));
    assert_ne!(old.cluster_id(), new.cluster_id());
    assert_ne!(old.member_id(), new.member_id());
    assert_eq!(new.revision(), compacted);
    let status = left.status().await.expect("the request succeeds");
    assert_eq!(status.leader(), new.member_id());

    let mut late = watch_from(&mut left, seen + 1).await;
    assert_eq!(compacted_by(&mut late).await, compacted);
    let options = GetOptions::new().with_revision(seen);
    let error = left.get("key-000000", Some(options)).await;
    let error = error.expect_err("the revision was lost").to_string();
    assert!(error.contains("has been compacted"), "{error}");

    let mut next = watch_from(&mut left, compacted + 1).await;
    assert_eq!(put(&mut left, 50, 51).await, compacted + 1);
    let event = next
        .message()
        .await
        .expect("the request succeeds")
        .expect("open");
    assert_eq!(event.events().len(), 1);
    // The standby reports the same cluster ID.
    let mut standby = cluster.client(1).await;
    let options = GetOptions::new().with_prefix().with_serializable();
    let there = standby.get("key-", Some(options)).await;
    let there = there.expect("readable");
    let there = there.header().expect("a header");
    assert_eq!(there.cluster_id(), new.cluster_id());
}
