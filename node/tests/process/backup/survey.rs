//! `survey`, the closing mark, the origin, and `restore --unless-in-use`.

use std::fs;

use etcd_client::Client;
use standby_control::archive::{
    ARCHIVE_CONFLICT, ARCHIVE_IN_USE, ARCHIVE_NOT_FOUND, RESTORED, STORE_UNREACHABLE, SURVEYED,
    TARGET_OUT_OF_RANGE,
};
use standby_core::lineage::{ArchiveSummary, End, Survey, Writer};
use standby_node::replication::unix_ms;

use super::bucket::{Bucket, archived, eventually, start_on, stop};
use crate::support::{assert_holds, create_all, start};
use crate::workload::{Workload, Zeo};

for_each_interface!(a_restore_leaves_the_volume_empty_while_the_archive_is_written);

pub async fn survey<W: Workload>(bucket: &Bucket, flags: &[&str]) -> Vec<ArchiveSummary> {
    let outcome = bucket.run::<W>("survey", flags).await;
    outcome.assert(SURVEYED, "");
    let survey = serde_json::from_value::<Survey>(outcome.json["survey"].clone());
    survey.expect("a survey").archives
}

async fn only(bucket: &Bucket, flags: &[&str]) -> ArchiveSummary {
    let archives = survey::<Client>(bucket, flags).await;
    let [archive] = archives.try_into().expect("one archive");
    archive
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_survey_tells_a_living_writer_from_a_stopped_one() {
    const WATCH: [&str; 2] = ["--retained=loopback", "--watch"];
    let bucket = Bucket::new();
    assert_eq!(survey::<Client>(&bucket, &WATCH).await, []);
    let (mut cluster, archiver, mut writer) = archived::<Client>(&bucket, 1, &[]).await;
    let began_ms = unix_ms();
    create_all(&mut writer, 0..1).await;
    let written = began_ms..=unix_ms();
    archiver.catch_up(&cluster).await.expect("archived");
    assert_eq!(only(&bucket, &[]).await.writer, Writer::Unknown);
    assert_eq!(only(&bucket, &WATCH).await.writer, Writer::Running);

    cluster.kill(0).expect("the node is running");
    stop(archiver).await;
    let closed = only(&bucket, &[]).await;
    assert_eq!((closed.writer, &closed.problem), (Writer::Stopped, &None));
    assert!(written.contains(&closed.last_write_ms.expect("a time")));

    // An archiver without a source adds nothing, but voids the mark.
    let archiver = bucket.archiver(&cluster, &[]).await;
    let is_open =
        async || Some(only(&bucket, &[]).await).filter(|open| open.writer == Writer::Unknown);
    assert_eq!(eventually("the start", is_open).await.end, closed.end);
    drop(archiver);
    assert_eq!(only(&bucket, &WATCH).await, closed);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_survey_says_why_an_archive_cannot_be_restored() {
    let bucket = Bucket::encrypted();
    let (cluster, archiver, mut writer) = archived::<Client>(&bucket, 1, &[]).await;
    create_all(&mut writer, 0..3).await;
    archiver.catch_up(&cluster).await.expect("archived");
    stop(archiver).await;
    let assert_problem = async |bucket: &Bucket, text: &str| {
        let problem = only(bucket, &[]).await.problem;
        assert!(
            problem
                .as_ref()
                .is_some_and(|problem| problem.contains(text)),
            "{problem:?}"
        );
    };
    let other = survey::<Zeo>(&bucket, &[]).await.remove(0).problem;
    assert!(other.expect("a problem").contains("holds etcd data"));
    fs::write(bucket.scratch("keys/first"), "2".repeat(64)).expect("write");
    assert_problem(&bucket, "key of that name differs").await;
    fs::write(bucket.scratch("keys/first"), "1".repeat(64)).expect("write");
    let last = bucket.list("log").pop().expect("a log object");
    fs::write(&last, "torn").expect("write");
    assert_problem(&bucket, "is damaged").await;
    fs::remove_file(last).expect("remove");
    assert_problem(&bucket, "is missing").await;
    fs::rename(
        bucket.scratch("bucket/loopback"),
        bucket.scratch("bucket/$(odd)"),
    )
    .expect("rename");
    assert_problem(&bucket, "not a valid cluster ID").await;
    fs::remove_dir_all(bucket.scratch("bucket/$(odd)")).expect("remove");
    let empty = bucket.scratch("bucket/loopback/h-00000000000000000000/log");
    fs::create_dir_all(empty).expect("create");
    assert_eq!(survey::<Client>(&bucket, &[]).await, []);
}

#[tokio::test]
async fn a_survey_of_a_store_that_never_answers_fails_soon() {
    let mut bucket = Bucket::new();
    let silent = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
    let credentials = bucket.scratch("credentials");
    fs::create_dir(&credentials).expect("create");
    for name in ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"] {
        fs::write(credentials.join(name), "example").expect("write");
    }
    bucket.flags = vec![
        "--url=s3://bucket".to_owned(),
        format!(
            "--endpoint=http://{}",
            silent.local_addr().expect("an address")
        ),
        format!("--credentials-dir={}", credentials.display()),
    ];
    bucket
        .run::<Client>("survey", &[])
        .await
        .assert(STORE_UNREACHABLE, "did not answer within 12s");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_origin_is_stored_by_the_cluster_even_without_a_source_but_not_by_a_clone() {
    let bucket = Bucket::new();
    let stored = async || only(&bucket, &[]).await.origin.expect("an origin");
    let (cluster, archiver, mut writer) = archived::<Client>(&bucket, 1, &[]).await;
    create_all(&mut writer, 0..3).await;
    archiver.catch_up(&cluster).await.expect("archived");
    drop(archiver);
    let replaces = serde_json::json!({"declined": End::default()});
    let own = format!(r#"--origin={{"bootstraps":["own"],"replaces":{replaces}}}"#);
    for flags in [&[own.as_str()][..], &[]] {
        let mut archiver = bucket.archiver(&cluster, flags).await;
        archiver
            .wait("a catalog", |report| report.listed)
            .await
            .expect("reported");
        assert_eq!(stored().await.bootstraps, ["own"]);
        archiver.take_base().await.expect("a base backup");
    }

    let mut clone = start::<Client>(1).await;
    clone.enable_backups().await.expect("push");
    create_all(&mut clone.client(0).await, 100..120).await;
    let archiver = bucket
        .archiver(&clone, &[r#"--origin={"bootstraps":["clone"]}"#])
        .await;
    let conflict = archiver.wait("a conflict", |report| {
        report.listed && report.failure_reason == ARCHIVE_CONFLICT
    });
    conflict.await.expect("reported");
    stop(archiver).await;
    assert_eq!(stored().await.bootstraps, ["own"]);
    assert_eq!(only(&bucket, &[]).await.writer, Writer::Unknown);

    clone.kill(0).expect("the node is running");
    let mut archiver = bucket
        .archiver(&clone, &[r#"--origin={"isDemoted":true}"#])
        .await;
    archiver.configure(|config| config.sources.clear()).await;
    archiver
        .wait("a catalog", |report| report.listed)
        .await
        .expect("reported");
    assert!(stored().await.is_demoted);
    let record = fs::read(bucket.scratch("bucket/loopback/cluster")).expect("read");
    assert!(String::from_utf8_lossy(&record).contains("declined"));
}

async fn a_restore_leaves_the_volume_empty_while_the_archive_is_written<W: Workload>() {
    const FLAGS: [&str; 2] = ["--unless-in-use", "--if-empty"];
    let bucket = Bucket::new();
    let (cluster, archiver, mut writer) = archived::<W>(&bucket, 1, &[]).await;
    create_all(&mut writer, 0..3).await;
    archiver.catch_up(&cluster).await.expect("archived");
    let dir = bucket.scratch("volume");
    let refused = bucket.run_in::<W>("restore", &dir, &FLAGS).await;
    refused.assert(ARCHIVE_IN_USE, "still writes");
    assert_eq!(refused.json["clusterId"], "loopback");
    assert!(!bucket.scratch("bucket/loopback/restores").exists());
    assert!(!dir.join("restore").exists() && !dir.join("engine").exists());

    drop(archiver);
    let source = bucket.run::<W>("survey", &["--source"]).await.json;
    assert!(source["source"].is_string() && source["lastWriteMs"].is_u64());
    for _ in 0..2 {
        let restored = bucket.run_in::<W>("restore", &dir, &FLAGS).await;
        restored.assert(RESTORED, "its last write was at 20");
        for field in ["source", "lastWriteMs"] {
            assert_eq!(restored.json[field], source[field]);
        }
    }
    assert_holds::<W>(&start_on::<W>(&dir, 1).await, 0, 3).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_fingerprint_is_that_of_the_restore_until_the_source_takes_a_write() {
    let bucket = Bucket::new();
    let snapshot = "--etcd-snapshot=etcd.db";
    for flags in [&["--source"][..], &["--source", snapshot]] {
        bucket
            .run::<Client>("survey", flags)
            .await
            .assert(ARCHIVE_NOT_FOUND, "");
    }
    let (cluster, archiver, mut writer) = archived::<Client>(&bucket, 1, &[]).await;
    let mut no_store = Bucket::new();
    no_store.flags.clear();
    let endpoints = format!(
        "--etcd-endpoints=http://{}",
        cluster.node(0).client_address()
    );
    let mut seen = Vec::new();
    for key in 0..2 {
        create_all(&mut writer, key..key + 1).await;
        archiver.catch_up(&cluster).await.expect("archived");
        let mut stream = writer.snapshot().await.expect("opened");
        let mut bytes = Vec::new();
        while let Some(part) = stream.message().await.expect("read") {
            bytes.extend(part.blob());
        }
        fs::write(bucket.scratch("bucket/etcd.db"), bytes).expect("write");
        for (bucket, flag) in [
            (&bucket, "--history=0"),
            (&bucket, snapshot),
            (&no_store, &endpoints),
        ] {
            let restored = bucket.run::<Client>("restore", &[flag]).await;
            restored.assert(RESTORED, "its last write");
            let surveyed = bucket
                .run::<Client>("survey", &["--source", flag])
                .await
                .json;
            assert_eq!(surveyed["source"], restored.json["source"], "{flag}");
            assert!(!seen.contains(&surveyed["source"]), "{flag}");
            seen.push(surveyed["source"].clone());
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_survey_refuses_a_target_that_the_restore_would_not_find() {
    let bucket = Bucket::new();
    let (cluster, archiver, mut writer) = archived::<Client>(&bucket, 1, &[]).await;
    create_all(&mut writer, 0..3).await;
    archiver.catch_up(&cluster).await.expect("archived");
    for time in ["--time=2001-01-01T00:00:00Z", "--time=2101-01-01T00:00:00Z"] {
        let surveyed = bucket.run::<Client>("survey", &["--source", time]).await;
        surveyed.assert(TARGET_OUT_OF_RANGE, "");
    }
    let surveyed = bucket.run::<Client>("survey", &["--source", "--revision=3"]);
    assert!(surveyed.await.json["source"].is_string());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_archive_with_a_damaged_record_may_have_been_restored() {
    let bucket = Bucket::new();
    let (_cluster, archiver, _writer) = archived::<Client>(&bucket, 1, &[]).await;
    stop(archiver).await;
    assert!(!only(&bucket, &[]).await.was_restored);
    fs::write(bucket.scratch("bucket/loopback/cluster"), "torn").expect("write");
    assert!(only(&bucket, &[]).await.was_restored);
}
