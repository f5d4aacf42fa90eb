//! A node that falls behind the retained log resyncs from a snapshot, even if either side is killed
//! during the transfer.

use std::path::Path;

use etcd_client::GetOptions;
use standby_testkit::{ClusterSpec, LoopbackCluster};

/// Enough data to trigger a checkpoint, which releases the log.
const PUTS: usize = 72;
const VALUE_BYTES: usize = 1 << 20;

fn binary() -> &'static Path {
    Path::new(env!("CARGO_BIN_EXE_standby-node"))
}

fn value(n: usize) -> Vec<u8> {
    vec![u8::try_from(n % 251).expect("fits a u8"); VALUE_BYTES]
}

/// A cluster whose primary released its log past the end of node 2's while node 2 was down.
async fn far_behind() -> LoopbackCluster {
    let flags = [
        "--log-retain-bytes",
        "1048576",
        "--log-segment-bytes",
        "4194304",
    ];
    let spec = ClusterSpec {
        nodes: 3,
        flags: &flags,
        ..ClusterSpec::default()
    };
    let mut cluster = LoopbackCluster::start_with(binary(), spec)
        .await
        .expect("start the cluster");
    let mut first = cluster.client(0).await;
    first.put("early", "1", None).await.expect("acknowledged");
    let commit = cluster.report(0).expect("the node is running").commit_index;
    let follows = cluster.wait(2, "all entries applied", |report| {
        report.applied_index >= commit
    });
    follows.await.expect("the replica catches up");
    cluster.kill(2).expect("the node is running");
    for n in 0..PUTS {
        let put = first.put(format!("key-{n:03}"), value(n), None).await;
        put.expect("acknowledged");
    }
    let released = cluster.wait(0, "a released log", |report| report.log_first > commit + 2);
    released.await.expect("the log is released");
    cluster
}

/// Waits until the primary is sending node 2 a snapshot.
async fn in_snapshot(cluster: &LoopbackCluster) {
    let is_resyncing = |report: &standby_control::v1::Report| {
        let mut peers = report.peers.iter();
        peers.any(|peer| {
            peer.in_snapshot && peer.node.as_ref().is_some_and(|node| node.name == "node-2")
        })
    };
    let waited = cluster.wait(0, "a snapshot", is_resyncing).await;
    waited.expect("a snapshot is sent");
}

async fn assert_all_keys(cluster: &LoopbackCluster, at: usize) {
    let mut client = cluster.client(at).await;
    let early = client.get("early", None).await.expect("readable");
    assert_eq!(early.kvs().len(), 1);
    let keys = GetOptions::new().with_prefix().with_count_only();
    let count = client.get("key-", Some(keys)).await.expect("readable");
    assert_eq!(usize::try_from(count.count()).expect("fits a usize"), PUTS);
    for n in [0, 1, PUTS / 2, PUTS - 1] {
        let there = client.get(format!("key-{n:03}"), None).await;
        assert_eq!(there.expect("readable").kvs()[0].value(), value(n));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lagging_node_resyncs_even_if_killed_mid_snapshot() {
    let mut cluster = far_behind().await;
    cluster.start_node(2).await.expect("restart");
    in_snapshot(&cluster).await;
    cluster.kill(2).expect("the node is running");
    cluster
        .start_node(2)
        .await
        .expect("restart after a partial restore");
    in_snapshot(&cluster).await;
    let paired = cluster.pair_with(2).await;
    paired.unwrap_or_else(|error| panic!("{error}; node-2: {}", cluster.node(2).log_tail()));
    cluster.kill(0).expect("the node is running");
    cluster.promote(2, true).await.expect("promote");
    cluster
        .pair_with(1)
        .await
        .expect("the other node catches up");
    cluster.wait_serving(2).await.expect("the primary serves");
    assert_all_keys(&cluster, 2).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn new_primary_resends_a_snapshot_whose_sender_was_killed() {
    let mut cluster = far_behind().await;
    cluster.start_node(2).await.expect("restart");
    in_snapshot(&cluster).await;
    cluster.kill(0).expect("the node is running");
    cluster.promote(1, true).await.expect("promote");
    // An interrupted restore exits the process, because its state is unusable.
    if !cluster.is_running(2).expect("the process was started") {
        cluster.wait_for_exit(2).expect("the node exits");
        cluster
            .start_node(2)
            .await
            .expect("restart after a partial restore");
    }
    for _ in 0..3 {
        match cluster.pair_with(2).await {
            Ok(()) => break,
            Err(error) if cluster.is_running(2).expect("the process was started") => {
                panic!("{error}")
            }
            Err(_) => {
                cluster.wait_for_exit(2).expect("the node exits");
                cluster
                    .start_node(2)
                    .await
                    .expect("restart after a partial restore");
            }
        }
    }
    cluster.wait_serving(1).await.expect("the primary serves");
    assert_all_keys(&cluster, 1).await;
    cluster.kill(1).expect("the node is running");
    cluster.start_node(0).await.expect("restart");
    cluster.promote(2, true).await.expect("promote");
    cluster
        .pair_with(0)
        .await
        .expect("the other node catches up");
    cluster.wait_serving(2).await.expect("the primary serves");
    assert_all_keys(&cluster, 2).await;
}
