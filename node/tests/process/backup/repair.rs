//! Lost objects, changed keys and a volume that is copied back.

use std::fs;

use etcd_client::Client;
use standby_control::archive::{
    ARCHIVE_AMBIGUOUS, ARCHIVE_CONFLICT, ARCHIVE_DAMAGED, RESTORED, VERIFIED, WRONG_KEY,
};
use tokio::process::Command;

use super::bucket::{Bucket, archived};
use super::standalone::{Standalone, terminate};
use crate::damage::{commit_blobs, find_file};
use crate::snapshot::large_value;
use crate::support::{assert_holds, contents, create_all, flip_bits, value};
use crate::workload::{Workload, Zeo};

for_each_interface!(
    a_restore_falls_back_from_a_base_that_fails_halfway,
    a_volume_that_is_copied_back_does_not_continue_the_archive,
);

async fn a_restore_falls_back_from_a_base_that_fails_halfway<W: Workload>() {
    let bucket = Bucket::new();
    let (cluster, mut archiver, mut writer) = archived::<W>(&bucket, 1, &[]).await;
    for key in 0..6 {
        writer
            .create(key, large_value(key))
            .await
            .expect("acknowledged");
        archiver.catch_up(&cluster).await.expect("archived");
    }
    let report = archiver.take_base().await.expect("a base backup");
    drop((cluster, archiver));
    let part = bucket.list("base")[2].join("0000000001");
    flip_bits(&part, 40, 1);
    let found = contents::<W>(&bucket.restore::<W>(&[], 1).await, 0).await;
    assert!(found == (0..6).map(|key| (key, large_value(key))).collect());

    fs::remove_file(part).expect("remove");
    for (command, flags, reason) in [
        ("restore", &[][..], RESTORED),
        (
            "restore",
            &["--base", &report.bases[1].name],
            ARCHIVE_DAMAGED,
        ),
        ("verify", &[], ARCHIVE_DAMAGED),
    ] {
        bucket
            .run::<W>(command, flags)
            .await
            .assert(reason, "/0000000001 is missing");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lost_object_or_a_regenerated_key_is_reported_and_followed_by_a_base() {
    let bucket = Bucket::encrypted();
    let (cluster, archiver, mut writer) =
        archived::<Client>(&bucket, 1, &["--deletion-delay=0s"]).await;
    for (key, text) in (0..).zip(["/0000000000 is missing", "log/", "of that name differs"]) {
        create_all(&mut writer, key..key + 1).await;
        let before = archiver.catch_up(&cluster).await.expect("archived");
        let damaged = match key {
            0 => fs::remove_file(bucket.list("base")[0].join("0000000000")),
            1 => fs::remove_file(bucket.list("log").pop().expect("an object")),
            _ => fs::write(bucket.scratch("keys/first"), "3".repeat(64)),
        };
        damaged.expect("damaged");
        let repaired = archiver.wait(text, |report| {
            let is_new = report
                .bases
                .last()
                .is_some_and(|base| base.index == before.archived_index);
            is_new && report.damage.contains(text) && report.failure_reason.is_empty()
        });
        // Only the lost log leaves the earlier base backup restorable.
        assert_eq!(
            repaired.await.expect("reported").bases.len(),
            1 + usize::from(key == 1)
        );
        bucket
            .run::<Client>("verify", &[])
            .await
            .assert(VERIFIED, "warning");
    }
    assert_holds::<Client>(&bucket.restore::<Client>(&[], 1).await, 0, 3).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_key_refuses_plain_objects_and_the_archiver_replaces_them() {
    let mut bucket = Bucket::encrypted();
    let keys = bucket.flags.pop().expect("the flag");
    let (cluster, archiver, _) = archived::<Client>(&bucket, 1, &[]).await;
    drop(archiver);
    bucket.flags.push(keys);
    let commands = [("restore", RESTORED), ("verify", VERIFIED)];
    let off = "--require-encryption=false";
    for (command, reason) in commands {
        for flags in [&[][..], &["--require-encryption"]] {
            let refused = bucket.run::<Client>(command, flags).await;
            refused.assert(WRONG_KEY, off);
        }
        let trusting = bucket.run::<Client>(command, &[off]).await;
        trusting.assert(reason, "restored");
    }
    for source in ["--if-present", "--etcd-snapshot=etcd.db"] {
        let refused = bucket.run::<Client>("restore", &[source]).await;
        refused.assert(WRONG_KEY, "requireEncryption: false");
    }
    let archiver = bucket.archiver(&cluster, &[]).await;
    archiver
        .wait("a base backup", |report| report.bases.len() == 2)
        .await
        .expect("reported");
    for (command, reason) in commands {
        bucket
            .run::<Client>(command, &[])
            .await
            .assert(reason, "restored");
    }
    let mistaken = bucket
        .run::<Client>("restore", &["--cluster-id=loopback"])
        .await;
    mistaken.assert(ARCHIVE_AMBIGUOUS, "--source-cluster-id");
}

/// The archive ends with a base backup, or with log. Both copies have that position.
async fn a_volume_that_is_copied_back_does_not_continue_the_archive<W: Workload>() {
    for in_base in [3, 1] {
        let setup = Standalone::new();
        let (node, mut writer) = setup.node::<W>("data").await;
        create_all(&mut writer, 0..1).await;
        drop(writer);
        terminate(node).await;
        let dirs = ["data", "copy"].map(|dir| setup.bucket.scratch(dir));
        assert!(
            Command::new("cp")
                .arg("-R")
                .args(dirs)
                .status()
                .await
                .expect("run")
                .success()
        );

        let (mut node, mut writer) = setup.node::<W>("data").await;
        create_all(&mut writer, 1..in_base).await;
        let archiver = setup.archiver(&["--interval=50ms"]);
        setup.settle().await;
        create_all(&mut writer, in_base..3).await;
        setup.settle().await;
        terminate(archiver).await;
        node.kill().await.expect("running");
        let before = setup.catalog().await;

        let (_node, mut writer) = setup.node::<W>("copy").await;
        create_all(&mut writer, 100..112).await;
        let archiver = setup.archiver(&["--interval=50ms"]);
        setup.wait_logged(ARCHIVE_CONFLICT, 1).await;
        terminate(archiver).await;
        assert_eq!(setup.catalog().await, before);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn overlapping_log_objects_of_two_copies_are_refused() {
    use standby_archive::{Archive, Batch, Cursor, Store, StoreOptions};
    use standby_core::{Entry, Index, Position};

    let bucket = Bucket::new();
    drop(archived::<Client>(&bucket, 1, &[]).await);
    let url = Some(bucket.scratch("bucket").display().to_string());
    let store = Store::open(&StoreOptions {
        url,
        ..StoreOptions::default()
    });
    let archive = Archive::new(store.expect("a directory"), "loopback");
    let range = archive.catalog().await.expect("listed").ranges()[0];
    let history = range.history;
    let position = range.end;
    for copy in 1..=2 {
        let mut batch = Batch::new(Cursor { history, position });
        let at = |n| Position::new(position.epoch, Index(position.index.0 + n));
        let entries: Vec<_> = (1..=copy).map(|n| Entry::clock(at(n), copy)).collect();
        batch.push(&entries, 0).expect("in order");
        let (id, payload) = batch.take().expect("entries");
        let sealed = archive
            .seal_log(history, id, 2, payload, None)
            .await
            .expect("sealed");
        archive.upload(&sealed).await.expect("uploaded");
    }
    for command in ["restore", "verify"] {
        bucket
            .run::<Client>(command, &[])
            .await
            .assert(ARCHIVE_CONFLICT, "two copies");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_base_backup_passes_on_a_lost_blob_and_is_never_taken_for_whole() {
    let first = Bucket::new();
    let (cluster, archiver, _) = archived::<Zeo>(&first, 1, &[]).await;
    commit_blobs(&cluster).await;
    archiver.catch_up(&cluster).await.expect("archived");
    drop((cluster, archiver));
    // No log can rebuild a restored node.
    let mut cluster = first.restore::<Zeo>(&[], 1).await;
    let blob = find_file(&cluster.node(0).data_dir().join("engine/blobs"), &value(0));
    fs::remove_file(blob.expect("the blob's file")).expect("remove the blob");
    cluster.enable_backups().await.expect("push");

    let bucket = Bucket::new();
    let archiver = bucket.archiver(&cluster, &[]).await;
    archiver.catch_up(&cluster).await.expect("a base backup");
    let reported = archiver.wait("the loss", |report| report.damage.contains("is incomplete"));
    reported.await.expect("reported");
    let verified = bucket.run::<Zeo>("verify", &[]).await;
    verified.assert(ARCHIVE_DAMAGED, "could not read: 1");
    let dir = bucket.scratch("restored");
    let restored = bucket.run_in::<Zeo>("restore", &dir, &[]).await;
    restored.assert(RESTORED, "is incomplete");
    assert!(find_file(&dir.join("engine/blobs"), &value(1)).is_some());
}
