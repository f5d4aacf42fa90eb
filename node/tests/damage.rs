//! Volumes on which bits flipped. One whose log is damaged below what was known to be durable never leads and
//! acknowledges nothing, is given up as soon as a primary has everything, and comes back as a new, empty node.
//! A state that is damaged is rebuilt.

use std::path::Path;

use etcd_client::{Client, GetOptions};
use standby_testkit::LoopbackCluster;

/// Flips a bit in the first entry of the oldest segment.
fn damage_log(data_dir: &Path) {
    let segments = std::fs::read_dir(data_dir.join("log")).expect("there is a log");
    let oldest = segments
        .map(|file| file.expect("it can be listed").path())
        .filter(|path| path.extension().is_some_and(|kind| kind == "segment"))
        .min()
        .expect("there is a segment");
    let mut bytes = std::fs::read(&oldest).expect("it can be read");
    let first = usize::try_from(standby_store::log::FRAMES_START).expect("a small number");
    bytes[first + 16] ^= 1;
    std::fs::write(&oldest, bytes).expect("it can be written");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_with_a_damaged_log_begins_anew_and_is_filled_again() {
    let mut cluster =
        LoopbackCluster::start(Path::new(env!("CARGO_BIN_EXE_standby-node")), 3, None)
            .await
            .expect("it starts");
    let mut first = Client::connect([cluster.client_url(0)], None)
        .await
        .expect("the client port is open");
    for n in 0..50 {
        let put = first.put(format!("key-{n}"), "value", None).await;
        put.expect("acknowledged");
    }
    let commit = cluster.report(0).expect("it runs").commit_index;
    cluster
        .wait(2, "all applied", |report| report.applied_index >= commit)
        .await
        .expect("it follows");
    let before = cluster.id(2).await.expect("it has one");
    cluster.kill(2).expect("it runs");
    damage_log(cluster.node(2).data_dir());

    cluster.start_node(2).await.expect("it starts");
    let ended = cluster.wait_ended(2).expect("it ends by itself");
    assert!(!ended.success());
    assert!(
        !cluster.node(2).data_dir().join("engine").exists(),
        "the state goes with the log"
    );
    cluster.start_node(2).await.expect("it starts again");
    let after = cluster.id(2).await.expect("it has one");
    assert_eq!(after.name, before.name);
    assert_ne!(
        after.volume, before.volume,
        "to its cluster it is a new node"
    );
    cluster.pair_with(2).await.expect("it is filled");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_with_a_damaged_state_rebuilds_it_from_its_log() {
    let mut cluster =
        LoopbackCluster::start(Path::new(env!("CARGO_BIN_EXE_standby-node")), 3, None)
            .await
            .expect("it starts");
    let mut first = cluster.client(0).await;
    for n in 0..50 {
        let put = first.put(format!("key-{n}"), "value", None).await;
        put.expect("acknowledged");
    }
    let commit = cluster.report(0).expect("it runs").commit_index;
    let before = cluster.id(2).await.expect("it has one");
    // In order, so that its state is on the disk.
    cluster.terminate(2).expect("it runs");
    cluster.wait_ended(2).expect("it ends");
    // Which of its files count; there is one for each part of the engine.
    let current = cluster
        .node(2)
        .data_dir()
        .join("engine/1/keyspaces/1/current");
    let mut bytes = std::fs::read(&current).expect("it can be read");
    bytes[0] ^= 0x80;
    std::fs::write(&current, bytes).expect("it can be written");

    cluster.start_node(2).await.expect("it starts");
    cluster
        .wait(2, "all applied", |report| report.applied_index >= commit)
        .await
        .expect("it is rebuilt");
    assert_eq!(cluster.id(2).await.expect("it has one"), before);
    assert!(cluster.node(2).data_dir().join("engine.damaged").exists());
    let mut third = cluster.client(2).await;
    let options = GetOptions::new().with_serializable().with_prefix();
    let answer = third.get("key-", Some(options)).await.expect("readable");
    assert_eq!(answer.kvs().len(), 50);
}

/// docs/not-ready.md, "The only copy is damaged".
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_only_copy_goes_on_from_its_state_once_its_damaged_log_is_put_aside() {
    let binary = Path::new(env!("CARGO_BIN_EXE_standby-node"));
    let mut cluster = LoopbackCluster::start(binary, 1, None)
        .await
        .expect("it starts");
    let put = cluster.client(0).await.put("key", "value", None).await;
    put.expect("acknowledged");
    cluster.terminate(0).expect("it runs");
    cluster.wait_ended(0).expect("it ends");
    let data = cluster.node(0).data_dir().to_owned();
    damage_log(&data);
    cluster.start_node(0).await.expect("it starts");
    let refuses = cluster.wait(0, "a doubt", |report| !report.doubt.is_empty());
    refuses.await.expect("it notices");
    cluster.kill(0).expect("it runs");

    std::fs::rename(data.join("log"), data.join("log.damaged")).expect("it can be moved");
    cluster.start_node(0).await.expect("it starts");
    cluster.promote(0, true).await.expect("it is told");
    cluster.go_alone(0).await.expect("it leads");
    cluster.wait_serving(0).await.expect("it serves");
    let answer = cluster.client(0).await.get("key", None).await;
    assert_eq!(answer.expect("readable").count(), 1);
}
