//! Bit flips on a volume. A node whose log is damaged below its durable index neither leads nor
//! acknowledges; once a primary has all the data, it discards its volume and returns empty. A
//! damaged state is rebuilt.

use std::path::Path;

use etcd_client::{Client, GetOptions};
use standby_testkit::LoopbackCluster;

/// Flips a bit in the first entry of the oldest segment.
fn damage_log(data_dir: &Path) {
    let segments = std::fs::read_dir(data_dir.join("log")).expect("open the log directory");
    let oldest = segments
        .map(|file| file.expect("list the log directory").path())
        .filter(|path| path.extension().is_some_and(|kind| kind == "segment"))
        .min()
        .expect("a segment exists");
    let mut bytes = std::fs::read(&oldest).expect("read the file");
    let first = usize::try_from(standby_store::log::FRAMES_START).expect("fits a usize");
    bytes[first + 16] ^= 1;
    std::fs::write(&oldest, bytes).expect("write the file");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn node_with_a_damaged_log_discards_its_volume_and_resyncs() {
    let mut cluster =
        LoopbackCluster::start(Path::new(env!("CARGO_BIN_EXE_standby-node")), 3, None)
            .await
            .expect("start");
    let mut first = Client::connect([cluster.client_url(0)], None)
        .await
        .expect("connect");
    for n in 0..50 {
        let put = first.put(format!("key-{n}"), "value", None).await;
        put.expect("acknowledged");
    }
    let commit = cluster.report(0).expect("the node is running").commit_index;
    cluster
        .wait(2, "all entries applied", |report| {
            report.applied_index >= commit
        })
        .await
        .expect("the replica catches up");
    let before = cluster.id(2).await.expect("the node reports its ID");
    cluster.kill(2).expect("the node is running");
    damage_log(cluster.node(2).data_dir());

    cluster.start_node(2).await.expect("start");
    let exit = cluster.wait_for_exit(2).expect("the node exits");
    assert!(!exit.success());
    assert!(
        !cluster.node(2).data_dir().join("engine").exists(),
        "the state is discarded with the log"
    );
    cluster.start_node(2).await.expect("restart");
    let after = cluster.id(2).await.expect("the node reports its ID");
    assert_eq!(after.name, before.name);
    assert_ne!(after.volume, before.volume, "the node has a new volume ID");
    cluster.pair_with(2).await.expect("the node resyncs");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn node_with_a_damaged_state_rebuilds_it_from_its_log() {
    let mut cluster =
        LoopbackCluster::start(Path::new(env!("CARGO_BIN_EXE_standby-node")), 3, None)
            .await
            .expect("start");
    let mut first = cluster.client(0).await;
    for n in 0..50 {
        let put = first.put(format!("key-{n}"), "value", None).await;
        put.expect("acknowledged");
    }
    let commit = cluster.report(0).expect("the node is running").commit_index;
    let before = cluster.id(2).await.expect("the node reports its ID");
    // Shut down gracefully, so that the state is checkpointed.
    cluster.terminate(2).expect("the node is running");
    cluster.wait_for_exit(2).expect("the node exits");
    // The pointer to a keyspace's live files; each keyspace has one.
    let current = cluster
        .node(2)
        .data_dir()
        .join("engine/1/keyspaces/1/current");
    let mut bytes = std::fs::read(&current).expect("read the file");
    bytes[0] ^= 0x80;
    std::fs::write(&current, bytes).expect("write the file");

    cluster.start_node(2).await.expect("start");
    cluster
        .wait(2, "all entries applied", |report| {
            report.applied_index >= commit
        })
        .await
        .expect("the state is rebuilt");
    assert_eq!(
        cluster.id(2).await.expect("the node reports its ID"),
        before
    );
    assert!(cluster.node(2).data_dir().join("engine.damaged").exists());
    let mut third = cluster.client(2).await;
    let options = GetOptions::new().with_serializable().with_prefix();
    let answer = third.get("key-", Some(options)).await.expect("readable");
    assert_eq!(answer.kvs().len(), 50);
}

/// The procedure that docs/troubleshooting.md gives for when the only copy is damaged.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_copy_resumes_from_its_state_once_the_damaged_log_is_moved() {
    let binary = Path::new(env!("CARGO_BIN_EXE_standby-node"));
    let mut cluster = LoopbackCluster::start(binary, 1, None)
        .await
        .expect("start");
    let put = cluster.client(0).await.put("key", "value", None).await;
    put.expect("acknowledged");
    cluster.terminate(0).expect("the node is running");
    cluster.wait_for_exit(0).expect("the node exits");
    let data = cluster.node(0).data_dir().to_owned();
    damage_log(&data);
    cluster.start_node(0).await.expect("start");
    let refuses = cluster.wait(0, "a refusal", |report| !report.doubt.is_empty());
    refuses.await.expect("the node detects the damage");
    cluster.kill(0).expect("the node is running");

    std::fs::rename(data.join("log"), data.join("log.damaged")).expect("move the log");
    cluster.start_node(0).await.expect("start");
    cluster.promote(0, true).await.expect("promote");
    cluster.go_alone(0).await.expect("go alone");
    cluster.wait_serving(0).await.expect("the primary serves");
    let answer = cluster.client(0).await.get("key", None).await;
    assert_eq!(answer.expect("readable").count(), 1);
}
