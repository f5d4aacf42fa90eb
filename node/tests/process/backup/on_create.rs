//! `restore --if-present`, the warning of an earlier archive, and a volume as the store.

use std::fs;
use std::process::Command;

use etcd_client::Client;
use standby_control::archive::{
    ACCESS_DENIED, ARCHIVE_DAMAGED, ARCHIVE_NOT_FOUND, BUCKET_NOT_FOUND, NO_ARCHIVE, RESTORED,
    STORE_UNREACHABLE, VERIFIED, WRONG_KEY,
};
use standby_testkit::{ClusterSpec, LoopbackCluster, Tmpfs};

use super::bucket::{Bucket, archived, eventually, start_on};
use crate::support::{assert_holds, binary, client, create_all};
use crate::workload::Workload;

/// As the operator passes them.
const ON_CREATE: [&str; 2] = ["--if-present", "--if-empty"];

for_each_interface!(only_a_store_without_an_archive_leaves_the_volume_empty);

async fn only_a_store_without_an_archive_leaves_the_volume_empty<W: Workload>() {
    let bucket = Bucket::encrypted();
    let (cluster, archiver, mut writer) = archived::<W>(&bucket, 1, &[]).await;
    create_all(&mut writer, 0..3).await;
    archiver.catch_up(&cluster).await.expect("archived");
    drop((cluster, archiver));
    assert_holds::<W>(&bucket.restore::<W>(&ON_CREATE, 1).await, 0, 3).await;

    let dir = bucket.scratch("volume");
    let restore = async || bucket.run_in::<W>("restore", &dir, &ON_CREATE).await;
    let key = bucket.scratch("keys/first");
    fs::write(&key, "2".repeat(64)).expect("write");
    restore().await.assert(WRONG_KEY, "");
    fs::write(&key, "1".repeat(64)).expect("write");
    // This attempt leaves the base backup's state behind.
    fs::write(bucket.list("log").pop().expect("a log"), "torn").expect("write");
    restore().await.assert(ARCHIVE_DAMAGED, "");
    let archive = bucket.scratch("bucket/loopback");
    fs::remove_dir_all(archive.join("h-00000000000000000000/base")).expect("remove");
    restore()
        .await
        .assert(ARCHIVE_NOT_FOUND, "no complete base");
    fs::remove_file(archive.join("cluster")).expect("remove");
    restore().await.assert(ARCHIVE_NOT_FOUND, "");
    fs::remove_dir_all(bucket.scratch("bucket")).expect("remove");
    restore().await.assert(BUCKET_NOT_FOUND, "");

    fs::create_dir_all(bucket.scratch("bucket/notes")).expect("create");
    fs::write(bucket.scratch("bucket/notes/readme"), "").expect("write");
    for _ in 0..2 {
        restore()
            .await
            .assert(NO_ARCHIVE, "bucket holds no archive");
    }
    let empty = start_on::<W>(&dir, 1).await;
    create_all(&mut client::<W>(&empty, 0).await, 0..1).await;
    assert_holds::<W>(&empty, 0, 1).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_archiver_reports_an_archive_that_its_cluster_does_not_descend_from() {
    let bucket = Bucket::new();
    let spec = ClusterSpec {
        nodes: 1,
        ..ClusterSpec::default()
    };
    let earlier = LoopbackCluster::start_as(binary(), "earlier", spec).await;
    let mut earlier = earlier.expect("start");
    earlier.enable_backups().await.expect("push");
    let archiver = bucket.archiver(&earlier, &[]).await;
    archiver.catch_up(&earlier).await.expect("a base backup");
    drop((archiver, earlier));

    let (cluster, archiver, _) = archived::<Client>(&bucket, 1, &[]).await;
    let listed = archiver.wait("the other archive", |report| {
        report.unrelated_archives == ["earlier"]
    });
    listed.await.expect("reported");
    drop(archiver);
    let archiver = bucket
        .archiver(&cluster, &["--restored-from=earlier"])
        .await;
    let report = archiver.catch_up(&cluster).await.expect("archived");
    assert_eq!(report.unrelated_archives, [""; 0]);
    let listed = archiver.wait("the predecessor", |report| !report.predecessors.is_empty());
    let report = listed.await.expect("listed");
    let [range] = &report.predecessors[..] else {
        panic!("{report:?}");
    };
    assert_eq!(range.cluster_id, "earlier");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_full_or_read_only_volume_fails_archiving_and_stops_no_write() {
    let mut bucket = Bucket::new();
    let volume = Tmpfs::mount(8);
    bucket.flags = vec![
        "--url=file:///prefix/shop/db".to_owned(),
        format!("--volume-dir={}", volume.path().display()),
    ];
    let first = bucket.run::<Client>("restore", &ON_CREATE).await;
    first.assert(NO_ARCHIVE, "file:///prefix/shop/db");
    let (cluster, archiver, mut writer) = archived::<Client>(&bucket, 1, &[]).await;
    let fails = async |reason: &str, text: &str| {
        let failed = archiver.wait(text, |report| {
            report.failure_reason == reason && report.failure_message.contains(text)
        });
        failed.await.expect("reported");
    };
    // The kernel refuses this while a file is open for writing.
    let remount = async |options: &str| {
        let mount = async || {
            let mut mount = Command::new("mount");
            let done = mount.args(["-o", options]).arg(volume.path()).output();
            done.expect("run").status.success().then_some(())
        };
        eventually("the remount", mount).await;
    };

    volume.fill(u64::MAX).expect("fill the volume");
    create_all(&mut writer, 0..5).await;
    fails(STORE_UNREACHABLE, "the volume is full").await;
    create_all(&mut writer, 5..10).await;
    volume.free().expect("free the volume");
    remount("remount,ro").await;
    create_all(&mut writer, 10..15).await;
    fails(ACCESS_DENIED, "the volume is read-only").await;
    create_all(&mut writer, 15..20).await;
    remount("remount,rw").await;

    archiver.catch_up(&cluster).await.expect("archived");
    drop(archiver);
    bucket
        .run::<Client>("verify", &[])
        .await
        .assert(VERIFIED, "");
    let dir = bucket.scratch("restored");
    let restored = bucket.run_in::<Client>("restore", &dir, &ON_CREATE).await;
    restored.assert(RESTORED, "loopback");
    assert_holds::<Client>(&start_on::<Client>(&dir, 1).await, 0, 20).await;
}
