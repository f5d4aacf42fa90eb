//! Bit flips on a volume. A node whose log is damaged below its durable index neither leads nor
//! acknowledges; once a primary has all the data, it discards its volume and returns empty. A
//! damaged state is rebuilt.

use std::path::Path;

use standby_testkit::LoopbackCluster;

use crate::support::{
    assert_holds, catch_up, client, create_all, flip_bits, shut_down, start, value,
};
use crate::workload::Workload;

for_each_interface!(
    node_with_a_damaged_log_discards_its_volume_and_resyncs,
    node_with_a_damaged_state_rebuilds_it_from_its_log,
    only_copy_resumes_from_its_state_once_the_damaged_log_is_moved,
);

/// Flips a bit in the first entry of the oldest segment.
fn damage_log(data_dir: &Path) {
    let segments = std::fs::read_dir(data_dir.join("log")).expect("open the log directory");
    let oldest = segments
        .map(|file| file.expect("list the log directory").path())
        .filter(|path| path.extension().is_some_and(|kind| kind == "segment"))
        .min()
        .expect("a segment exists");
    let first = usize::try_from(standby_store::log::FRAMES_START).expect("fits a usize");
    flip_bits(&oldest, first + 16, 1);
}

/// Three nodes that have applied 50 keys.
pub async fn used_cluster<W: Workload>() -> LoopbackCluster {
    let cluster = start::<W>(3).await;
    create_all(&mut client::<W>(&cluster, 0).await, 0..50).await;
    catch_up(&cluster, 2).await;
    cluster
}

async fn node_with_a_damaged_log_discards_its_volume_and_resyncs<W: Workload>() {
    let mut cluster = used_cluster::<W>().await;
    let before = cluster.id(2).await.expect("the node reports its ID");
    cluster.kill(2).expect("the node is running");
    damage_log(cluster.node(2).data_dir());

    let exit = cluster.run_until_exit(2).await.expect("the node exits");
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
    catch_up(&cluster, 2).await;
    assert_holds::<W>(&cluster, 2, 50).await;
}

async fn node_with_a_damaged_state_rebuilds_it_from_its_log<W: Workload>() {
    let mut cluster = used_cluster::<W>().await;
    let before = cluster.id(2).await.expect("the node reports its ID");
    shut_down(&mut cluster, 2);
    let engine = cluster.node(2).data_dir().join(W::ENGINE_DIR);
    // The pointer to a keyspace's live files; each keyspace has one.
    flip_bits(&engine.join("1/keyspaces/1/current"), 0, 0x80);

    cluster.start_node(2).await.expect("start");
    catch_up(&cluster, 2).await;
    assert_eq!(
        cluster.id(2).await.expect("the node reports its ID"),
        before
    );
    assert!(cluster.node(2).data_dir().join("engine.damaged").exists());
    assert_holds::<W>(&cluster, 2, 50).await;
}

/// The procedure that docs/troubleshooting.md gives for when the only copy is damaged.
async fn only_copy_resumes_from_its_state_once_the_damaged_log_is_moved<W: Workload>() {
    let mut cluster = start::<W>(1).await;
    create_all(&mut client::<W>(&cluster, 0).await, 0..1).await;
    shut_down(&mut cluster, 0);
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
    let answer = client::<W>(&cluster, 0).await.read(0).await;
    assert_eq!(answer.expect("readable"), Some(value(0)));
}
