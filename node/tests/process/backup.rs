//! Archiving a cluster to a directory, and restoring it to each kind of target.

mod bad_input;
pub mod bucket;
mod clocks;
mod clones;
mod drills;
mod faults;
mod identity;
mod on_create;
mod repair;
mod s3;
mod short_log;
mod standalone;
mod successors;
mod survey;

use std::path::Path;
use std::sync::Arc;

use etcd_client::{Client, GetOptions, PutOptions, WatchOptions};
use standby_control::archive::{RESTORED, TARGET_OUT_OF_RANGE, VERIFIED};
use standby_testkit::{ClusterSpec, LoopbackCluster};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::process::Command;
use tokio_rustls::TlsConnector;

use self::bucket::{Bucket, archived, time_between_writes};
use self::standalone::Standalone;
use crate::support::{
    SMALL_SEGMENTS, assert_holds, binary, catch_up, client, create_all, take_over,
};
use crate::workload::{Workload, Zeo};

for_each_interface!(
    a_cluster_is_restored_to_the_end_or_to_a_time_and_fails_over,
    a_standalone_node_is_archived_by_its_volume,
    a_restored_node_reports_its_writes_also_after_a_restart,
    archives_of_format_1_are_restored,
);

async fn a_cluster_is_restored_to_the_end_or_to_a_time_and_fails_over<W: Workload>() {
    let bucket = Bucket::encrypted();
    let (cluster, mut archiver, mut writer) = archived::<W>(&bucket, 1, &[]).await;
    create_all(&mut writer, 0..10).await;
    archiver.take_base().await.expect("a base backup");
    bucket.rotate_key();
    create_all(&mut writer, 10..20).await;
    let time = time_between_writes(&archiver).await;
    create_all(&mut writer, 20..30).await;
    archiver.take_base().await.expect("a base backup");
    create_all(&mut writer, 30..40).await;
    archiver.catch_up(&cluster).await.expect("archived");
    let verified = bucket.run::<W>("verify", &[]).await;
    verified.assert(VERIFIED, "it equals a replay");
    let is_verified = archiver.wait("the verification", |report| {
        report.bases[2].verified_unix_ms > 0
    });
    is_verified.await.expect("reported");
    drop((cluster, archiver));
    assert_holds::<W>(&bucket.restore::<W>(&[], 1).await, 0, 40).await;

    let mut restored = bucket.restore::<W>(&["--time", &time], 3).await;
    assert_eq!(restored.fresh_report(1).await.expect("a report").level, 5);
    catch_up(&restored, 2).await;
    restored.kill(0).expect("the node is running");
    take_over(&mut restored, 1, 2).await;
    create_all(&mut client::<W>(&restored, 1).await, 20..22).await;
    catch_up(&restored, 2).await;
    assert_holds::<W>(&restored, 2, 22).await;
}

async fn a_restored_node_reports_its_writes_also_after_a_restart<W: Workload>() {
    let bucket = Bucket::new();
    let (cluster, archiver, mut writer) = archived::<W>(&bucket, 1, &[]).await;
    create_all(&mut writer, 0..3).await;
    archiver.catch_up(&cluster).await.expect("archived");
    let source = cluster.fresh_report(0).await.expect("a report");
    assert_eq!(source.written_since_restore, None);
    drop((cluster, archiver));

    let mut copy = bucket.restore::<W>(&["--revisions=keep"], 1).await;
    let source_ms = source.last_write_unix_ms.expect("the source is written");
    for is_written in [false, true] {
        if is_written {
            create_all(&mut client::<W>(&copy, 0).await, 3..4).await;
        }
        assert_holds::<W>(&copy, 0, if is_written { 4 } else { 3 }).await;
        let is_known =
            |report: &standby_control::v1::Report| report.written_since_restore == Some(is_written);
        let before = copy.wait(0, "the answer", is_known).await.expect("given");
        if is_written {
            assert!(before.last_write_unix_ms > Some(source_ms), "{before:?}");
        }

        copy.kill(0).expect("the node is running");
        copy.start_node(0).await.expect("restart");
        let restarted = copy.fresh_report(0).await.expect("a report");
        assert!(!restarted.serving);
        assert_eq!(restarted.last_write_unix_ms, before.last_write_unix_ms);
        assert_ne!(restarted.written_since_restore, Some(!is_written));
        copy.promote(0, true).await.expect("promoted");
        copy.go_alone(0).await.expect("recorded");
        copy.wait(0, "the answer", is_known).await.expect("given");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn etcd_is_restored_to_a_revision_and_old_watchers_notice() {
    let bucket = Bucket::new();
    let (cluster, archiver, mut writer) = archived::<Client>(&bucket, 1, &[]).await;
    let lease = writer.lease_grant(600, None).await.expect("granted").id();
    let leased = Some(PutOptions::new().with_lease(lease));
    writer.put("leased", "", leased).await.expect("revision 2");
    create_all(&mut writer, 0..10).await;
    archiver.catch_up(&cluster).await.expect("archived");
    let beyond = bucket.run::<Client>("restore", &["--revision=13"]).await;
    beyond.assert(TARGET_OUT_OF_RANGE, "ends at revision 12; restorable: 20");

    let mut revisions = Vec::new();
    for _ in 0..2 {
        let restored = bucket.restore::<Client>(&["--revision=7"], 1).await;
        assert_holds::<Client>(&restored, 0, 5).await;
        let mut client = restored.client(0).await;
        let resume = Some(WatchOptions::new().with_start_revision(13));
        let mut watch = client.watch("leased", resume).await.expect("watched");
        watch.message().await.expect("created");
        let canceled = watch.message().await.expect("a reply").expect("open");
        revisions.push(canceled.compact_revision());
        client.lease_revoke(lease).await.expect("the lease is kept");
        assert_eq!(client.get("leased", None).await.expect("read").count(), 0);
    }
    assert!(
        12 < revisions[0] && revisions[0] + 1 < revisions[1],
        "{revisions:?}"
    );

    let kept = bucket.restore::<Client>(&["--revisions=keep"], 1).await;
    let past = Some(GetOptions::new().with_prefix().with_revision(4));
    let past = kept.client(0).await.get("key-", past).await.expect("read");
    assert_eq!(
        (past.count(), past.header().expect("a header").revision()),
        (2, 12)
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn zeo_is_restored_to_a_transaction_and_old_clients_drop_their_caches() {
    let bucket = Bucket::new();
    let (cluster, archiver, mut writer) = archived::<Zeo>(&bucket, 1, &[]).await;
    create_all(&mut writer, 0..5).await;
    let target = writer.0.last_transaction().await.expect("readable");
    create_all(&mut writer, 5..10).await;
    let seen = writer.0.last_transaction().await.expect("readable");
    let given = writer.0.new_oids(100).await.expect("allocated");
    archiver.catch_up(&cluster).await.expect("archived");
    let between = format!("--tid={}", target.previous());
    let between = bucket.run::<Zeo>("restore", &[&between]).await;
    between.assert(
        TARGET_OUT_OF_RANGE,
        &format!("the next one is transaction {target}"),
    );

    let restored = bucket
        .restore::<Zeo>(&[&format!("--tid={target}")], 1)
        .await;
    let Zeo(mut new) = client::<Zeo>(&restored, 0).await;
    assert!(new.last_transaction().await.expect("readable") > seen);
    let changed = new
        .call("getInvalidations", (seen,))
        .await
        .expect("answered");
    assert!(changed.is_none(), "the client must drop its whole cache");
    let fresh = new.new_oids(100).await.expect("allocated");
    assert!(fresh.iter().min() > given.iter().max());
    let mut described = Command::new("grep");
    described.args(["-rq", "Restored from a backup"]);
    let described = described.arg(restored.node(0).data_dir()).status().await;
    assert!(described.expect("run").success());
    assert_holds::<Zeo>(&restored, 0, 5).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_archivers_certificate_opens_no_port_of_a_node() {
    let spec = ClusterSpec {
        nodes: 1,
        flags: &[SMALL_SEGMENTS],
        client_tls: &["mutual"],
        ..ClusterSpec::default()
    };
    let mut cluster = LoopbackCluster::start_with(binary(), spec)
        .await
        .expect("start");
    cluster.enable_backups().await.expect("push");
    let bucket = Bucket::new();
    let archiver = bucket.archiver(&cluster, &[]).await;
    archiver
        .catch_up(&cluster)
        .await
        .expect("archived over TLS");

    // The tests of sites cover its other certificate.
    let certificates = cluster.require_certificates().expect("TLS");
    let config = certificates.archiver_as_client().expect("a certificate");
    let node = cluster.node(0);
    for address in [
        node.peer_address(),
        node.control_address(),
        node.client_address(),
    ] {
        let stream = TcpStream::connect(&address).await.expect("connect");
        let name = "node-0".try_into().expect("a valid DNS name");
        let connected = TlsConnector::from(Arc::clone(&config)).connect(name, stream);
        let mut stream = connected.await.expect("the node's certificate is trusted");
        stream.flush().await.expect("the handshake is sent");
        let refusal = stream.read_u8().await.expect_err("no data").to_string();
        assert!(refusal.contains("fatal alert"), "{address}: {refusal}");
    }
}

/// Follows the manual, with the commands alone.
async fn a_standalone_node_is_archived_by_its_volume<W: Workload>() {
    let setup = Standalone::new();
    let mut archiver = setup.archiver(&["--interval=50ms"]);
    let (mut node, mut writer) = setup.node::<W>("data").await;
    create_all(&mut writer, 0..1).await;
    setup.settle().await;
    let bucket = &setup.bucket;
    let restored = setup.bucket.scratch("restored");
    let listing = Command::new(binary())
        .arg("backups")
        .args(&bucket.flags)
        .output()
        .await;
    let listing = String::from_utf8(listing.expect("run").stdout).expect("text");
    assert!(listing.starts_with("cluster standalone-") && listing.contains("restorable from"));
    archiver.kill().await.expect("running");
    node.kill().await.expect("running");

    bucket
        .run_in::<W>("restore", &restored, &[])
        .await
        .assert(RESTORED, "standalone-");
    let (_node, mut client) = setup.node::<W>("restored").await;
    assert_eq!(
        client.read(0).await.expect("read"),
        Some(crate::support::value(0))
    );
    create_all(&mut client, 1..2).await;
}

/// Each has two base backups and log, partly encrypted. Never rewrite them.
async fn archives_of_format_1_are_restored<W: Workload>() {
    let fixtures = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/archives/1");
    let mut bucket = Bucket::new();
    let interface = format!("{:?}", W::INTERFACE).to_lowercase();
    // A restore leaves a record in the archive.
    let mut copy = Command::new("cp");
    copy.arg("-r")
        .arg(fixtures.join(interface).join("loopback"));
    let copied = copy.arg(bucket.scratch("bucket")).status().await;
    assert!(copied.expect("run").success());
    let keys = format!("--encryption-dir={}", fixtures.join("keys").display());
    bucket.flags.push(keys);
    // The objects from before the key are not encrypted.
    let mixed = "--require-encryption=false";
    let first = bucket::first_base(&bucket).await;
    for flags in [&[mixed][..], &[mixed, "--base", &first]] {
        assert_holds::<W>(&bucket.restore::<W>(flags, 1).await, 0, 9).await;
    }
}
