//! Damaged archives and wrong settings name their cause, and never yield a volume that starts.

use std::fs;
use std::path::Path;

use etcd_client::Client;
use standby_control::archive::{
    ARCHIVE_AMBIGUOUS, ARCHIVE_CONFLICT, ARCHIVE_DAMAGED, ARCHIVE_NOT_FOUND, DIGEST_MISMATCH,
    INVALID_SNAPSHOT, RESTORED, TARGET_OUT_OF_RANGE, VOLUME_ERROR, WRONG_KEY,
};
use standby_testkit::{Archiver, LoopbackCluster};
use tokio::process::Command;

use super::bucket::{Bucket, archived, first_base, start_on};
use crate::support::{assert_holds, binary, create_all, flip_bits, start};
use crate::workload::{Workload, Zeo};

/// Archives a base backup, and then three writes in a log object each.
async fn three_objects(bucket: &Bucket) -> (LoopbackCluster, Archiver) {
    let (cluster, archiver, mut writer) = archived::<Client>(bucket, 1, &[]).await;
    for key in 0..3 {
        create_all(&mut writer, key..key + 1).await;
        archiver.catch_up(&cluster).await.expect("archived");
    }
    (cluster, archiver)
}

fn truncate(file: &Path) {
    let bytes = fs::read(file).expect("read");
    fs::write(file, &bytes[..bytes.len() - 1]).expect("write");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_damaged_or_missing_object_or_a_wrong_key_fails_the_restore_by_name() {
    let bucket = Bucket::encrypted();
    let (cluster, archiver) = Box::pin(three_objects(&bucket)).await;
    let now = standby_node::replication::unix_ms();
    let tip = archiver.wait("a tip", |report| report.restorable[0].until_unix_ms > now);
    tip.await.expect("uploaded");
    drop((cluster, archiver));
    let logs = bucket.list("log");
    let bases = bucket.list("base");
    let part = bases[0].join("0000000000");
    let key = bucket.scratch("keys/first");
    let flip: fn(&Path) = |file| flip_bits(file, 40, 1);
    let remove: fn(&Path) = |file| fs::remove_file(file).expect("remove");
    let data_dir = bucket.scratch("data");
    for (file, damage, reason, text) in [
        (
            &part,
            flip,
            ARCHIVE_DAMAGED,
            "/0000000000 is damaged: its checksum",
        ),
        (&part, remove, ARCHIVE_DAMAGED, "/0000000000 is missing"),
        (&bases[1], flip, ARCHIVE_NOT_FOUND, "intact manifest"),
        (&logs[1], flip, ARCHIVE_DAMAGED, "/log/"),
        (&logs[1], truncate, ARCHIVE_DAMAGED, "truncated"),
        (&logs[1], remove, ARCHIVE_DAMAGED, "is missing, although"),
        (&logs[2], remove, ARCHIVE_DAMAGED, "is missing, although"),
        (&key, flip, WRONG_KEY, "the key \"first\""),
    ] {
        let intact = fs::read(file).expect("read");
        damage(file);
        bucket
            .run_in::<Client>("restore", &data_dir, &[])
            .await
            .assert(reason, text);
        bucket
            .run::<Client>("verify", &[])
            .await
            .assert(reason, text);
        fs::write(file, intact).expect("write");
    }
    let mut node = Command::new(binary());
    node.args(["--standalone", "--client-listen=127.0.0.1:0", "--data-dir"]);
    let refused = node
        .arg(&data_dir)
        .kill_on_drop(true)
        .output()
        .await
        .expect("run");
    assert!(String::from_utf8_lossy(&refused.stderr).contains("unfinished restore"));

    let run = async |flags| bucket.run_in::<Client>("restore", &data_dir, flags).await;
    run(&["--time=2001-01-01T00:00:00Z"])
        .await
        .assert(TARGET_OUT_OF_RANGE, "restorable: 20");
    run(&[]).await.assert(RESTORED, "revision 4");
    run(&["--revision=2"])
        .await
        .assert(VOLUME_ERROR, "already holds");
    let again = run(&["--revision=2", "--if-empty"]).await;
    assert_eq!(again.json["clusterId"], "loopback");
    assert_holds::<Client>(&start_on::<Client>(&data_dir, 1).await, 0, 3).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_clusters_at_one_url_never_share_a_directory() {
    let bucket = Bucket::new();
    bucket
        .run::<Client>("restore", &[])
        .await
        .assert(ARCHIVE_NOT_FOUND, "holds no archive");
    drop(Box::pin(three_objects(&bucket)).await);
    bucket
        .run::<Zeo>("restore", &[])
        .await
        .assert(ARCHIVE_CONFLICT, "holds etcd data");

    // A clone with the same ID, whose log differs.
    let mut clone = start::<Client>(1).await;
    clone.promote(0, true).await.expect("a new epoch");
    clone.go_alone(0).await.expect("a new epoch");
    clone.enable_backups().await.expect("push");
    create_all(&mut clone.client(0).await, 100..120).await;
    let before = (bucket.list("log"), bucket.list("base"));
    let archiver = bucket.archiver(&clone, &[]).await;
    let conflict = archiver.wait("a conflict", |report| {
        report.failure_reason == ARCHIVE_CONFLICT
    });
    conflict.await.expect("reported");
    assert_eq!((bucket.list("log"), bucket.list("base")), before);

    let options = standby_archive::StoreOptions {
        url: Some(bucket.scratch("bucket").display().to_string()),
        ..Default::default()
    };
    let store = standby_archive::Store::open(&options).expect("a directory");
    let description = standby_archive::Archive::new(store.clone(), "loopback")
        .cluster()
        .await;
    let other = standby_archive::Archive::new(store, "other");
    other
        .create(&description.expect("read").expect("exists"))
        .await
        .expect("created");
    bucket
        .run::<Client>("restore", &[])
        .await
        .assert(ARCHIVE_AMBIGUOUS, "other (since");
    let named = bucket
        .restore::<Client>(&["--source-cluster-id=loopback"], 1)
        .await;
    assert_holds::<Client>(&named, 0, 3).await;
}

/// Two clusters write different values at the same positions, and their objects are mixed.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_verification_finds_a_base_that_the_log_does_not_lead_to() {
    let buckets = [Bucket::new(), Bucket::new()];
    for (bucket, value) in buckets.iter().zip(["one", "other"]) {
        let (cluster, mut archiver, mut writer) = archived::<Client>(bucket, 1, &[]).await;
        writer.create(0, value.into()).await.expect("acknowledged");
        archiver.catch_up(&cluster).await.expect("archived");
        archiver.take_base().await.expect("a base backup");
    }
    // The second bucket's newest base backup is the newest of both.
    let bases = buckets[0].list("base")[0]
        .parent()
        .expect("a parent")
        .to_owned();
    for path in &buckets[0].list("base")[2..] {
        fs::remove_file(path)
            .or_else(|_| fs::remove_dir_all(path))
            .expect("remove");
    }
    for path in &buckets[1].list("base")[2..] {
        fs::rename(path, bases.join(path.file_name().expect("a name"))).expect("move");
    }
    let first = first_base(&buckets[0]).await;
    buckets[0]
        .run::<Client>("verify", &[])
        .await
        .assert(DIGEST_MISMATCH, &first);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_etcd_snapshot_is_imported_from_the_store_unless_it_is_damaged() {
    let bucket = Bucket::new();
    let cluster = start::<Client>(1).await;
    let mut client = cluster.client(0).await;
    create_all(&mut client, 0..5).await;
    let mut stream = client.snapshot().await.expect("opened");
    let mut bytes = Vec::new();
    while let Some(part) = stream.message().await.expect("read") {
        bytes.extend(part.blob());
    }
    let file = bucket.scratch("bucket/etcd.db");
    let flags = ["--etcd-snapshot=etcd.db"];
    bucket
        .run::<Client>("restore", &flags)
        .await
        .assert(INVALID_SNAPSHOT, "does not exist");
    for bad in [&bytes[..bytes.len() / 2], b"not a snapshot"] {
        fs::write(&file, bad).expect("write");
        bucket
            .run::<Client>("restore", &flags)
            .await
            .assert(INVALID_SNAPSHOT, "etcd.db: ");
    }
    fs::write(&file, bytes).expect("write");
    let imported = bucket.restore::<Client>(&flags, 2).await;
    crate::support::catch_up(&imported, 1).await;
    assert_holds::<Client>(&imported, 1, 5).await;
}
