//! Archiving to object stores on loopback. The tests in this file use versitygw.

mod mock;
mod quirks;
mod servers;
mod vendors;

use std::fs;
use std::net::Ipv4Addr;

use etcd_client::Client;
use standby_control::archive::{
    ACCESS_DENIED, ARCHIVE_NOT_FOUND, BUCKET_NOT_FOUND, INVALID_CONFIGURATION, STORE_UNREACHABLE,
    TARGET_OUT_OF_RANGE, VERIFIED,
};
use standby_node::replication::unix_ms;
use standby_testkit::s3::{BUCKET, S3Process, SECRET_KEY};
use standby_testkit::{Archiver, LoopbackCluster, programs};

use super::bucket::{Bucket, archived, eventually};
use crate::snapshot::{large_value, wait_released};
use crate::support::{assert_holds, catch_up, contents, create_all, start};
use crate::workload::{Workload, Zeo};

const NO_RETENTION: [&str; 2] = ["--retention=0s", "--deletion-delay=0s"];

/// Creates the keys 5 to 14, and waits until their log has left the bucket's `keys`. The second
/// round shows that what remains of the base backups of the first holds no log.
async fn assert_retention_deletes_log(
    cluster: &LoopbackCluster,
    archiver: &mut Archiver,
    writer: &mut impl Workload,
    keys: impl AsyncFn() -> Vec<String>,
) {
    for first in [5, 10] {
        create_all(writer, first..first + 3).await;
        archiver.catch_up(cluster).await.expect("archived");
        let mut old = keys().await;
        old.retain(|key| key.contains("/log/") || key.contains("/base/"));
        assert!(old.iter().any(|key| key.contains("/log/")), "{old:?}");
        for key in first + 3..first + 5 {
            create_all(writer, key..key + 1).await;
            archiver.catch_up(cluster).await.expect("archived");
            archiver.take_base().await.expect("a base backup");
        }
        let is_deleted = async || {
            keys()
                .await
                .iter()
                .all(|key| !old.contains(key))
                .then_some(())
        };
        eventually("the deletion of old log and base backups", is_deleted).await;
    }
}

async fn start_server() -> (S3Process, Bucket) {
    let program = programs::build(&programs::S3_SERVER, "versitygw");
    let parent = std::env::temp_dir();
    let server = S3Process::start(&program, Ipv4Addr::LOCALHOST.into(), &parent).await;
    let server = server.expect("start the S3 server");
    let mut bucket = Bucket::new();
    bucket.flags = server.flags(&format!("s3://{BUCKET}/shop/db"));
    (server, bucket)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn wrong_credentials_and_a_missing_bucket_are_named_and_heal_without_a_restart() {
    let (server, mut bucket) = start_server().await;
    bucket.flags.push("--checksum=sha256".to_owned());
    let mut cluster = start::<Client>(1).await;
    cluster.enable_backups().await.expect("push");
    create_all(&mut cluster.client(0).await, 0..5).await;
    let secret = server.credentials_dir().join("AWS_SECRET_ACCESS_KEY");
    fs::remove_file(&secret).expect("remove");
    fs::remove_dir(server.bucket_dir()).expect("remove");
    let mut archiver = bucket.archiver(&cluster, &NO_RETENTION).await;
    for (key, reason, text) in [
        ("", INVALID_CONFIGURATION, "lack AWS_SECRET_ACCESS_KEY"),
        (SECRET_KEY, BUCKET_NOT_FOUND, "NoSuchBucket"),
        ("wrong", ACCESS_DENIED, "SignatureDoesNotMatch"),
    ] {
        fs::write(&secret, key).expect("write");
        let report = archiver
            .wait(reason, |report| report.failure_reason == reason)
            .await;
        assert!(report.expect("reported").failure_message.contains(text));
        for flags in [&[][..], &["--if-present"]] {
            bucket
                .run::<Client>("restore", flags)
                .await
                .assert(reason, text);
        }
    }
    fs::create_dir(server.bucket_dir()).expect("create");
    fs::write(&secret, SECRET_KEY).expect("write");
    let first = archiver.catch_up(&cluster).await.expect("archived").bases[0]
        .name
        .clone();
    for _ in 0..2 {
        archiver.take_base().await.expect("a base backup");
    }
    let bases = server
        .bucket_dir()
        .join("shop/db/loopback/h-00000000000000000000/base");
    let is_deleted =
        |_: &_| !bases.join(&first).exists() && !bases.join(format!("{first}.retired")).exists();
    archiver
        .wait("retention", is_deleted)
        .await
        .expect("deleted");
    archiver
        .wait("no failure", |report| report.failure_reason.is_empty())
        .await
        .expect("reported");
    bucket
        .run::<Client>("verify", &[])
        .await
        .assert(VERIFIED, "equals");
    assert_holds::<Client>(&bucket.restore::<Client>(&[], 1).await, 0, 5).await;
}

#[tokio::test]
async fn a_stores_own_ca_is_trusted_only_if_it_is_given() {
    let (mut server, mut bucket) = start_server().await;
    let ca = server.enable_tls().await.expect("restart with TLS");
    bucket.flags = server.flags(&format!("s3://{BUCKET}"));
    bucket
        .run::<Client>("restore", &[])
        .await
        .assert(STORE_UNREACHABLE, "UnknownIssuer");
    let trusting = format!("--ca-dir={}", ca.display());
    bucket
        .run::<Client>("restore", &[&trusting])
        .await
        .assert(ARCHIVE_NOT_FOUND, "holds no archive");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn etcd_outlives_an_absent_store_and_the_gap_is_reported() {
    Box::pin(outlives_an_absent_store::<Client>()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn zeo_outlives_an_absent_store_and_the_gap_is_reported() {
    outlives_an_absent_store::<Zeo>().await;
}

/// B1: writes continue, and the log is released.
async fn outlives_an_absent_store<W: Workload>() {
    let (mut server, bucket) = start_server().await;
    let (cluster, archiver, mut writer) = archived::<W>(&bucket, 1, &[]).await;
    server.stop().await.expect("stop");
    let mut middle = (0, 0);
    for key in 0..72 {
        writer
            .create(key, large_value(key))
            .await
            .expect("acknowledged");
        if key == 48 {
            middle = (catch_up(&cluster, 0).await, unix_ms());
        }
    }
    wait_released(&cluster, middle.0).await;
    let failing = archiver.wait("the failure", |report| {
        report.failure_reason == STORE_UNREACHABLE
    });
    assert!(failing.await.expect("reported").complete_until_unix_ms < middle.1);

    server.restart().await.expect("restart");
    let report = archiver.catch_up(&cluster).await.expect("archived");
    assert_eq!((report.restorable.len(), report.gap), (2, false));
    assert!(archiver.log().contains("the archive has a gap"));
    let in_gap = ["--time", &standby_archive::rfc3339(middle.1)];
    bucket
        .run::<W>("restore", &in_gap)
        .await
        .assert(TARGET_OUT_OF_RANGE, "(history 0), 20");
    let found = contents::<W>(&bucket.restore::<W>(&[], 1).await, 0).await;
    assert!(found == (0..72).map(|key| (key, large_value(key))).collect());
}
