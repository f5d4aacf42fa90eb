//! A disk that fills up in the middle of the engine's write.
//!
//! A node checks the free bytes before it applies, but not the inodes. So a follower without inodes
//! gets `ENOSPC` at a predictable point: in a flush, or when it starts a segment.

mod deletions;
mod runbook;

use standby_testkit::LoopbackCluster;
use standby_zeo_protocol::{Oid, Tid, Value};
use tempfile::TempDir;

use crate::support::{catch_up, client, contents};
use crate::workload::{Workload, Zeo};
use crate::zeo::inodes::{cluster_with_small_follower, exhaust};

/// The log must not need a new file before the flush.
const ONE_SEGMENT: &[&str] = &["--log-segment-bytes=33554432"];
const FAILED: &str = "the disk filled up during a write";

/// Checks that node 2 reports its disk, and that the same process catches up once there is space.
async fn assert_recovers(cluster: &mut LoopbackCluster, ballast: TempDir) {
    let reported = cluster.wait(2, "a full disk", |report| report.disk_full);
    reported.await.expect("the node keeps reporting");
    assert!(!cluster.node(2).log().contains("restarting to recover"));
    let starts = cluster.node(2).log().matches("node started").count();
    drop(ballast);
    let restarted = cluster.wait_for_log_count(2, "node started", starts + 1);
    restarted.await.expect("the node restarts");
    assert!(cluster.is_running(2).expect("it was started"));
    cluster.attach(2).await.expect("the node opens its ports");
    catch_up(cluster, 2).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn etcd_recovers_from_a_failed_write_once_there_is_space() {
    type Etcd = etcd_client::Client;
    // More than a segment.
    const KEYS: u64 = 20;
    let (disk, mut cluster) = cluster_with_small_follower::<Etcd>(ONE_SEGMENT).await;
    let mut writer = client::<Etcd>(&cluster, 0).await;
    writer.create(0, vec![0]).await.unwrap();
    catch_up(&cluster, 2).await;
    let ballast = exhaust(&disk);
    for key in 1..KEYS {
        writer.create(key, vec![1; 1 << 20]).await.unwrap();
    }
    cluster.wait_for_log_count(2, FAILED, 1).await.unwrap();
    assert_eq!(Etcd::contents(cluster.node(2)).await.unwrap()[&0], [0]);

    assert_recovers(&mut cluster, ballast).await;
    assert!(contents::<Etcd>(&cluster, 2).await == contents::<Etcd>(&cluster, 0).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "fills a memtable with index entries; runs with --full"]
async fn zeo_recovers_from_a_failed_flush_of_its_index_once_there_is_space() {
    // Small enough for a commit to need no stage file.
    const OBJECTS: u64 = 1_000;
    const COMMITS_MAX: u64 = 400;
    let (disk, mut cluster) = cluster_with_small_follower::<Zeo>(ONE_SEGMENT).await;
    let Zeo(mut writer) = client::<Zeo>(&cluster, 0).await;
    let mut commit = async |number: u64| {
        let oids = number * OBJECTS..(number + 1) * OBJECTS;
        let stores: Vec<_> = oids.map(|oid| (Oid(oid), Tid::ZERO, &b"x"[..])).collect();
        writer.commit(&stores).await.unwrap()
    };
    let mut last = (0, commit(0).await);
    catch_up(&cluster, 2).await;
    let ballast = exhaust(&disk);
    for number in 1..COMMITS_MAX {
        if !cluster.node(2).log().contains(FAILED) {
            last = (number, commit(number).await);
        }
    }
    cluster.wait_for_log_count(2, FAILED, 1).await.unwrap();

    assert_recovers(&mut cluster, ballast).await;
    let Zeo(mut reader) = Zeo::read_only(cluster.node(2)).await.unwrap();
    let info = reader.call("get_info", ()).await.unwrap();
    let objects = info.get("length").and_then(Value::as_u64);
    assert_eq!(objects, Some((last.0 + 1) * OBJECTS));
    let newest = reader.load(Oid(last.0 * OBJECTS)).await.unwrap();
    assert_eq!(newest.unwrap().start, last.1);
}
