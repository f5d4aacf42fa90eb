//! Archiving and restoring while nodes fail, archivers overlap and retention runs.

use std::process::Stdio;

use rustix::process::{Pid, Signal, kill_process};
use standby_control::archive::VERIFIED;
use standby_testkit::{ClusterSpec, Interface, LoopbackCluster, Tmpfs};
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::process::Command;

use super::bucket::{Bucket, archived, eventually, first_base, start_on};
use crate::snapshot::large_value;
use crate::support::{
    SMALL_SEGMENTS, assert_holds, binary, catch_up, client, contents, create_all, take_over,
};
use crate::workload::Workload;

for_each_interface!(
    a_base_that_a_failover_interrupts_is_taken_again,
    a_base_of_a_full_volume_leaves_the_node_running,
    two_archivers_at_once_do_no_harm,
    a_restore_finishes_although_retention_retires_its_base,
    both_sides_of_a_forced_promotion_are_restorable,
);

pub fn signal(pid: i32, signal: Signal) {
    let pid = Pid::from_raw(pid).expect("a process ID");
    kill_process(pid, signal).expect("send the signal");
}

async fn a_base_that_a_failover_interrupts_is_taken_again<W: Workload>() {
    let bucket = Bucket::new();
    let (mut cluster, mut archiver, mut writer) = archived::<W>(&bucket, 2, &[]).await;
    for key in 0..24 {
        writer
            .create(key, large_value(key))
            .await
            .expect("acknowledged");
        // These nodes retain only 1 MiB of log for a lagging archiver, which would then have a gap.
        archiver.catch_up(&cluster).await.expect("archived");
    }
    let interrupted = loop {
        archiver.catch_up(&cluster).await.expect("archived");
        let after = archiver.request_base().await.expect("requested");
        let begun = archiver.wait("a base backup", |report| {
            report.running_base.is_some() || report.base_covers_unix_ms >= after
        });
        let Some(running) = begun.await.expect("reported").running_base else {
            continue;
        };
        cluster.kill(0).expect("the node is running");
        cluster.start_node(0).await.expect("restart");
        take_over(&mut cluster, 1, 0).await;
        let done = archiver.wait("the base backup", |report| {
            report.base_covers_unix_ms >= after
        });
        // The snapshot may have fitted into the sockets' buffers, so the roles are swapped back.
        if done
            .await
            .expect("reported")
            .bases
            .iter()
            .all(|base| base.name != running.name)
        {
            break running.name;
        }
        cluster.step_down(1).await.expect("drained");
        take_over(&mut cluster, 0, 1).await;
    };
    assert!(!format!("{:?}", bucket.list("base")).contains(&interrupted));
    let mut writer = client::<W>(&cluster, 1).await;
    // The log's stream may reconnect later than the base backup's.
    archiver.catch_up(&cluster).await.expect("archived");
    let created = writer.create(24, large_value(24)).await;
    created.expect("acknowledged");
    let report = archiver.catch_up(&cluster).await.expect("archived");
    assert_eq!(report.restorable.len(), 1, "{}", archiver.log());
    bucket
        .run::<W>("verify", &[])
        .await
        .assert(VERIFIED, "equals");
    let found = contents::<W>(&bucket.restore::<W>(&[], 1).await, 0).await;
    assert!(found == (0..25).map(|key| (key, large_value(key))).collect());
}

async fn a_base_of_a_full_volume_leaves_the_node_running<W: Workload>() {
    let bucket = Bucket::new();
    let disk = Tmpfs::mount(448);
    let spec = ClusterSpec {
        interface: W::INTERFACE,
        nodes: 1,
        parent: Some(disk.path()),
        flags: &[SMALL_SEGMENTS],
        ..ClusterSpec::default()
    };
    let mut cluster = LoopbackCluster::start_with(binary(), spec)
        .await
        .expect("start");
    cluster.enable_backups().await.expect("push");
    let mut writer = client::<W>(&cluster, 0).await;
    create_all(&mut writer, 0..5).await;
    catch_up(&cluster, 0).await;
    disk.fill(u64::MAX).expect("fill the disk");
    cluster
        .wait(0, "a full disk", |report| report.disk_full)
        .await
        .expect("reported");
    let archiver = bucket.archiver(&cluster, &[]).await;
    // A ZEO snapshot needs a checkpoint, which may not have been written before the disk filled.
    let tried = archiver.wait("an attempt", |report| {
        !report.bases.is_empty()
            || W::INTERFACE == Interface::Zeo && report.failure_message.contains("no storage space")
    });
    tried.await.expect("a base backup or its cause");

    disk.free().expect("free the disk");
    cluster
        .wait(0, "free space", |report| !report.disk_full)
        .await
        .expect("reported");
    create_all(&mut writer, 5..10).await;
    assert_holds::<W>(&cluster, 0, 10).await;
    archiver.catch_up(&cluster).await.expect("archived");
    assert_holds::<W>(&bucket.restore::<W>(&[], 1).await, 0, 10).await;
}

async fn two_archivers_at_once_do_no_harm<W: Workload>() {
    let bucket = Bucket::new();
    let (cluster, mut first, mut writer) = archived::<W>(&bucket, 2, &[]).await;
    // It uploads once at the start, and then only when it terminates.
    let mut second = bucket.archiver(&cluster, &["--interval=1h"]).await;
    second.configure(|config| config.sources.reverse()).await;
    for round in 0..3 {
        create_all(&mut writer, 5 * round..5 * round + 5).await;
        let (one, other) = tokio::join!(first.take_base(), second.take_base());
        one.and(other).expect("base backups");
        first.catch_up(&cluster).await.expect("archived");
    }
    drop(first);
    let before = bucket.list("log").len();
    signal(second.pid().expect("running"), Signal::TERM);
    assert!(second.wait_for_exit().await.expect("it exits").success());
    assert!(
        bucket.list("log").len() > before,
        "it uploads what it has received"
    );
    create_all(&mut writer, 15..20).await;
    let third = bucket.archiver(&cluster, &[]).await;
    assert_eq!(
        third
            .catch_up(&cluster)
            .await
            .expect("archived")
            .restorable
            .len(),
        1
    );
    bucket
        .run::<W>("verify", &[])
        .await
        .assert(VERIFIED, "equals");
    let restored = bucket
        .restore::<W>(&["--base", &first_base(&bucket).await], 1)
        .await;
    assert_holds::<W>(&restored, 0, 20).await;
}

async fn a_restore_finishes_although_retention_retires_its_base<W: Workload>() {
    let bucket = Bucket::new();
    let (cluster, mut archiver, mut writer) = archived::<W>(&bucket, 1, &["--retention=0s"]).await;
    // More objects than a restore fetches ahead.
    for key in 0..8 {
        create_all(&mut writer, key..key + 1).await;
        archiver.catch_up(&cluster).await.expect("archived");
    }
    let dir = bucket.scratch("restored");
    let logs = bucket.list("log");
    let mut restore = Command::new(binary());
    restore
        .args(["restore", W::INTERFACE.flag()])
        .args(&bucket.flags);
    restore.arg("--data-dir").arg(&dir).kill_on_drop(true);
    let mut restore = restore
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .spawn()
        .expect("start");
    let pid = restore.id().expect("running").cast_signed();
    let mut lines = BufReader::new(restore.stderr.take().expect("a pipe")).lines();
    while !lines
        .next_line()
        .await
        .expect("read")
        .expect("a line")
        .contains("restoring a base")
    {}
    signal(pid, Signal::STOP);

    let first = first_base(&bucket).await;
    for _ in 0..2 {
        archiver.take_base().await.expect("a base backup");
    }
    let retired = archiver.wait("retention", |report| {
        report.bases.iter().all(|base| base.name != first)
    });
    assert_eq!(retired.await.expect("reported").bases.len(), 2);
    assert_eq!(bucket.list("log"), logs);
    signal(pid, Signal::CONT);
    assert!(restore.wait().await.expect("it exits").success());
    assert_holds::<W>(&start_on::<W>(&dir, 1).await, 0, 8).await;

    drop(archiver);
    let _archiver = bucket
        .archiver(&cluster, &["--retention=0s", "--deletion-delay=0s"])
        .await;
    let is_deleted =
        async || (bucket.list("log").is_empty() && bucket.list("base").len() == 4).then_some(());
    eventually("the deletion", is_deleted).await;
    assert_holds::<W>(&bucket.restore::<W>(&[], 1).await, 0, 8).await;
}

async fn both_sides_of_a_forced_promotion_are_restorable<W: Workload>() {
    let bucket = Bucket::new();
    let (mut cluster, archiver, mut writer) = archived::<W>(&bucket, 3, &[]).await;
    create_all(&mut writer, 0..10).await;
    catch_up(&cluster, 2).await;
    cluster.kill(2).expect("the node is running");
    create_all(&mut writer, 10..20).await;
    let lost = archiver
        .catch_up(&cluster)
        .await
        .expect("archived")
        .archived_index;
    for at in 0..2 {
        cluster.kill(at).expect("the node is running");
    }
    cluster.start_node(2).await.expect("restart");
    cluster
        .promote_with_loss(2, lost)
        .await
        .expect("force the promotion");
    cluster.go_alone(2).await.expect("record the view");
    cluster.wait_serving(2).await.expect("the primary serves");
    create_all(&mut client::<W>(&cluster, 2).await, 10..12).await;
    let report = archiver.catch_up(&cluster).await.expect("archived");
    assert_eq!(report.restorable.len(), 2);
    assert_holds::<W>(&bucket.restore::<W>(&["--history=0"], 1).await, 0, 20).await;
    let mut restored = bucket.restore::<W>(&[], 1).await;
    assert_holds::<W>(&restored, 0, 12).await;

    // Clients notice its own forced promotion, although the epoch is not above the source's. This
    // time, the archiver's log leads into the new history.
    let bucket = Bucket::new();
    restored.enable_backups().await.expect("push");
    let mut archiver = bucket.archiver(&restored, &[]).await;
    archiver.catch_up(&restored).await.expect("archived");
    restored
        .promote_with_loss(0, 0)
        .await
        .expect("force the promotion");
    restored.go_alone(0).await.expect("record the view");
    restored.wait_serving(0).await.expect("the primary serves");
    archiver.catch_up(&restored).await.expect("archived");
    client::<W>(&restored, 0).await;
    let bases = archiver.take_base().await.expect("a base backup").bases;
    assert!(bases[1].history > 0 && bases[1].history <= report.restorable[1].history);
    assert!(bases[bases.len() - 1].mark > bases[0].mark, "{bases:?}");
}
