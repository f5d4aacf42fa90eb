//! The life of an archive in other vendors' servers.

use std::fs;

use etcd_client::Client;
use standby_control::archive::{ACCESS_DENIED, BUCKET_NOT_FOUND, VERIFIED};
use standby_testkit::s3::BUCKET;

use super::servers::{Server, Vendor};
use super::{NO_RETENTION, assert_retention_deletes_log};
use crate::backup::bucket::time_between_writes;
use crate::support::{assert_holds, client, create_all, start};
use crate::workload::{Workload, Zeo};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "downloads MinIO; runs with --full"]
async fn etcd_is_backed_up_to_a_versioned_bucket_of_minio() {
    let server = Box::pin(back_up::<Client>(Vendor::Minio, &["--checksum=sha256"])).await;
    let versions = server.send("GET", &format!("{BUCKET}?versions="), "").await;
    assert!(versions.expect("listed").contains("<DeleteMarker>"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "downloads MinIO; runs with --full"]
async fn zeo_is_backed_up_to_a_virtual_hosted_bucket_of_minio() {
    Box::pin(back_up::<Zeo>(
        Vendor::Minio,
        &["--addressing=virtual-hosted"],
    ))
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "downloads Azurite; runs with --full"]
async fn etcd_is_backed_up_to_azurite() {
    Box::pin(back_up::<Client>(Vendor::Azurite, &[])).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "downloads Azurite; runs with --full"]
async fn zeo_is_backed_up_to_azurite() {
    Box::pin(back_up::<Zeo>(Vendor::Azurite, &[])).await;
}

async fn back_up<W: Workload>(vendor: Vendor, flags: &[&str]) -> Server {
    let server = Server::start(vendor).await;
    let (mut bucket, secret) = server.bucket();
    bucket
        .flags
        .extend(flags.iter().copied().map(str::to_owned));
    let mut cluster = start::<W>(1).await;
    cluster.enable_backups().await.expect("push");
    let mut writer = client::<W>(&cluster, 0).await;
    create_all(&mut writer, 0..5).await;

    let mut archiver = bucket.archiver(&cluster, &NO_RETENTION).await;
    let assert_fails = async |reason, text| {
        let report = archiver
            .wait(reason, |report| report.failure_reason == reason)
            .await;
        assert!(report.expect("reported").failure_message.contains(text));
        bucket.run::<W>("restore", &[]).await.assert(reason, text);
    };
    assert_fails(BUCKET_NOT_FOUND, "the bucket does not exist").await;
    let key = fs::read(&secret).expect("read");
    fs::write(&secret, "d3Jvbmch").expect("write");
    server.create_bucket().await;
    assert_fails(ACCESS_DENIED, "access is denied").await;
    for stray in ["stray/", "stray%09", "loopback/stray%0A/x"] {
        let path = format!("{BUCKET}/db/{stray}");
        server.send("PUT", &path, "").await.expect("stored");
    }
    fs::write(&secret, key).expect("write");
    archiver.catch_up(&cluster).await.expect("archived");

    let keys = async || server.keys().await;
    assert_retention_deletes_log(&cluster, &mut archiver, &mut writer, keys).await;
    let time = time_between_writes(&archiver).await;
    create_all(&mut writer, 15..20).await;
    archiver.catch_up(&cluster).await.expect("archived");
    drop((cluster, archiver));
    bucket
        .run::<W>("verify", &[])
        .await
        .assert(VERIFIED, "equals");
    assert_holds::<W>(&bucket.restore::<W>(&[], 1).await, 0, 20).await;
    assert_holds::<W>(&bucket.restore::<W>(&["--time", &time], 1).await, 0, 15).await;
    let keys = server.keys().await;
    assert_eq!(keys.iter().filter(|key| key.contains("stray")).count(), 3);
    server
}
