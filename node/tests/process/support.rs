//! Steps that many tests share. Each panics if it fails.

use std::collections::BTreeMap;
use std::ops::Range;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use standby_testkit::{ClusterSpec, LoopbackCluster};

use crate::workload::Workload;

/// Log segments that are quick to preallocate and to release.
pub const SMALL_SEGMENTS: &str = "--log-segment-bytes=4194304";

pub fn binary() -> &'static Path {
    Path::new(env!("CARGO_BIN_EXE_standby-node"))
}

/// Starts a cluster whose primary is node 0 and whose synchronous standby is node 1.
pub async fn start<W: Workload>(nodes: usize) -> LoopbackCluster {
    start_with::<W>(nodes, &[SMALL_SEGMENTS]).await
}

/// The current database of an engine that is not being replaced.
pub fn database(engine: &Path) -> PathBuf {
    let entries = std::fs::read_dir(engine)
        .expect("list the engine")
        .flatten();
    let numbers = entries.filter_map(|entry| entry.file_name().to_str()?.parse::<u64>().ok());
    engine.join(numbers.max().expect("a database").to_string())
}

pub async fn start_with<W: Workload>(nodes: usize, flags: &[&str]) -> LoopbackCluster {
    let spec = ClusterSpec {
        interface: W::INTERFACE,
        nodes,
        flags,
        ..ClusterSpec::default()
    };
    let started = LoopbackCluster::start_with(binary(), spec).await;
    started.expect("start the cluster")
}

/// A read-write client of the node.
pub async fn client<W: Workload>(cluster: &LoopbackCluster, at: usize) -> W {
    let node = cluster.node(at);
    let connected = W::connect_to(&node.client_address()).await;
    connected.unwrap_or_else(|error| panic!("{error:#}; node-{at}: {}", node.log_tail()))
}

/// Promotes a node whose predecessor has stopped, and waits until it serves with `standby`.
pub async fn take_over(cluster: &mut LoopbackCluster, primary: usize, standby: usize) {
    cluster.promote(primary, true).await.expect("promote");
    let paired = cluster.pair_with(standby).await;
    paired.expect("the standby catches up");
    let serving = cluster.wait_serving(primary).await;
    serving.expect("the primary serves");
}

/// Waits until a node has applied all that the primary has acknowledged. Returns the commit index.
pub async fn catch_up(cluster: &LoopbackCluster, at: usize) -> u64 {
    let primary = cluster.primary().await.expect("a primary runs");
    let report = cluster.fresh_report(primary).await;
    let commit = report.expect("the primary reports").commit_index;
    wait_applied(cluster, at, commit).await;
    commit
}

async fn wait_applied(cluster: &LoopbackCluster, at: usize, index: u64) {
    let applied = cluster.wait(at, "all entries applied", |report| {
        report.applied_index >= index
    });
    applied.await.expect("the node catches up");
}

/// Stops a follower gracefully, so that its state is checkpointed.
pub fn shut_down(cluster: &mut LoopbackCluster, at: usize) {
    cluster.terminate(at).expect("the node is running");
    let exit = cluster.wait_for_exit(at).expect("the node exits");
    assert!(exit.success(), "{exit}: {}", cluster.node(at).log_tail());
}

/// Inverts the bits of one byte of a file, which may be in use.
pub fn flip_bits(file: &Path, offset: usize, bits: u8) {
    let byte = std::fs::read(file).expect("read the file")[offset] ^ bits;
    let file = std::fs::File::options().write(true).open(file);
    let written = file.and_then(|file| file.write_all_at(&[byte], offset as u64));
    written.expect("write the file");
}

pub fn value(key: u64) -> Vec<u8> {
    format!("value-{key}").into_bytes()
}

/// Creates each key with its [`value`].
pub async fn create_all(client: &mut impl Workload, keys: Range<u64>) {
    for key in keys {
        client.create(key, value(key)).await.expect("acknowledged");
    }
}

/// A node's state, once it has applied all that it knows to be committed. A new primary serves
/// before it has replayed its log, and only linearizable reads wait for that.
pub async fn contents<W: Workload>(cluster: &LoopbackCluster, at: usize) -> BTreeMap<u64, Vec<u8>> {
    let report = cluster.fresh_report(at).await;
    wait_applied(cluster, at, report.expect("the node reports").commit_index).await;
    W::contents(cluster.node(at)).await.expect("readable")
}

/// Asserts that a node's state has exactly the keys below `count`, each with its [`value`].
pub async fn assert_holds<W: Workload>(cluster: &LoopbackCluster, at: usize, count: u64) {
    let found = contents::<W>(cluster, at).await;
    assert_eq!(found, (0..count).map(|key| (key, value(key))).collect());
}
