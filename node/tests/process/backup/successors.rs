//! A restored cluster that backs up to its source's URL: earlier marks, the source's growth, and expiry.

use etcd_client::Client;
use standby_control::archive::{RESTORED, TARGET_OUT_OF_RANGE, VERIFIED};
use standby_testkit::{Archiver, ClusterSpec, Interface, LoopbackCluster};

use super::bucket::{Bucket, archived, eventually, stop};
use super::survey::survey;
use crate::support::{SMALL_SEGMENTS, assert_holds, binary, client, create_all};
use crate::workload::Workload;

for_each_interface!(a_mark_from_before_a_recovery_is_restored_from_the_earlier_archive);

const FROM: &str = "--restored-from=loopback";

/// A cluster with the keys 0 to 5 and a closed archive, and its mark after each pair of them.
async fn source<W: Workload>(bucket: &Bucket) -> (LoopbackCluster, Vec<u64>) {
    let (cluster, mut archiver, mut writer) = archived::<W>(bucket, 1, &[]).await;
    let mut marks = Vec::new();
    for key in 0..3 {
        create_all(&mut writer, 2 * key..2 * key + 2).await;
        let report = archiver.take_base().await.expect("a base backup");
        marks.push(report.bases.last().expect("a base backup").mark);
    }
    stop(archiver).await;
    (cluster, marks)
}

/// Restores the cluster `next` with `flags`, gives it four keys, and archives it.
async fn successor<W: Workload>(bucket: &Bucket, flags: &[&str]) -> (LoopbackCluster, Archiver) {
    let dir = bucket.scratch("next");
    let flags = [flags, &["--cluster-id=next", "--name=node-0"]].concat();
    bucket
        .run_in::<W>("restore", &dir, &flags)
        .await
        .assert(RESTORED, "");
    let spec = ClusterSpec {
        interface: W::INTERFACE,
        nodes: 1,
        flags: &[SMALL_SEGMENTS],
        restored: Some(&dir),
        ..ClusterSpec::default()
    };
    let mut cluster = LoopbackCluster::start_as(binary(), "next", spec)
        .await
        .expect("start");
    create_all(&mut client::<W>(&cluster, 0).await, 100..104).await;
    cluster.enable_backups().await.expect("push");
    let archiver = bucket.archiver(&cluster, &[FROM]).await;
    archiver.catch_up(&cluster).await.expect("archived");
    (cluster, archiver)
}

fn target<W: Workload>(mark: u64) -> String {
    match W::INTERFACE {
        Interface::Zeo => format!("--tid={mark:x}"),
        Interface::Etcd => format!("--revision={mark}"),
    }
}

async fn a_mark_from_before_a_recovery_is_restored_from_the_earlier_archive<W: Workload>() {
    let bucket = Bucket::new();
    let (_, marks) = source::<W>(&bucket).await;
    drop(successor::<W>(&bucket, &[&target::<W>(marks[0])]).await);
    assert_holds::<W>(
        &bucket.restore::<W>(&[&target::<W>(marks[1])], 1).await,
        0,
        4,
    )
    .await;
    let skipped = bucket
        .run::<W>("restore", &[&target::<W>(marks[2] + 1)])
        .await;
    skipped.assert(TARGET_OUT_OF_RANGE, "");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_revision_that_the_successor_has_used_again_is_not_taken_from_its_source() {
    let bucket = Bucket::new();
    drop(Box::pin(source::<Client>(&bucket)).await);
    drop(successor::<Client>(&bucket, &["--revision=3", "--revisions=keep"]).await);
    let reused = bucket.run::<Client>("restore", &["--revision=5"]).await;
    reused.assert(TARGET_OUT_OF_RANGE, "name its archive, loopback");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn both_clusters_report_the_other_once_the_source_runs_again() {
    let bucket = Bucket::new();
    let (source, _) = Box::pin(source::<Client>(&bucket)).await;
    let (_next, archiver) = successor::<Client>(&bucket, &[]).await;
    let ids = async || {
        let found = survey::<Client>(&bucket, &[]).await.into_iter();
        found.map(|archive| archive.id).collect::<Vec<_>>()
    };
    assert_eq!(ids().await, ["next"]);
    let both = survey::<Client>(&bucket, &["--retained=loopback"]).await;
    assert!(both[0].is_superseded && both[1].was_restored, "{both:?}");

    let again = bucket.archiver(&source, &[]).await;
    for (archiver, other) in [(&archiver, "loopback"), (&again, "next")] {
        let listed = archiver.wait("the other archive", |report| {
            report.unrelated_archives == [other]
        });
        listed.await.expect("reported");
    }
    assert_eq!(ids().await, ["loopback", "next"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_superseded_archive_expires_once_its_successor_is_verified() {
    let bucket = Bucket::new();
    drop(Box::pin(source::<Client>(&bucket)).await);
    let (next, archiver) = successor::<Client>(&bucket, &[]).await;
    drop(archiver);
    let flags = [
        FROM,
        "--retention=0s",
        "--deletion-delay=0s",
        "--keep-verified",
    ];
    let archiver = bucket.archiver(&next, &flags).await;
    let listed = archiver.wait("the predecessor", |report| !report.predecessors.is_empty());
    listed.await.expect("reported");
    bucket
        .run::<Client>("verify", &[])
        .await
        .assert(VERIFIED, "");
    let is_deleted = async || (!bucket.scratch("bucket/loopback").exists()).then_some(());
    eventually("the deletion", is_deleted).await;
    bucket
        .run::<Client>("restore", &[])
        .await
        .assert(RESTORED, "cluster next");
}
