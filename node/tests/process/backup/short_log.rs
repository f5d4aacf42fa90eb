//! An archiver that reconnects to a node without log, as on a full disk.

use std::path::Path;

use bytes::Bytes;
use etcd_client::Client;
use standby_control::archive::ARCHIVE_CONFLICT;
use standby_core::{Entry, Position};
use standby_store::log::{Log, LogOptions};

use super::bucket::{Bucket, archived};
use super::standalone::{Standalone, terminate};
use crate::support::{assert_holds, catch_up, create_all, shut_down};
use crate::workload::Workload;

for_each_interface!(a_released_log_leaves_a_gap_only_if_an_entry_is_missing);

/// Releases the whole log of a node that has shut down, and returns where the log ended.
fn release_log(data_dir: &Path) -> Position {
    let options = LogOptions {
        segment_bytes: 4 << 20,
        ..LogOptions::default()
    };
    let (mut log, ..) = Log::open(&data_dir.join("log"), options).expect("open the log");
    let last = log.last();
    // Only whole segments are released, and a truncation begins a new one.
    let next = Position::new(last.epoch, last.index.next());
    log.append(&[Entry::data(next, Bytes::new())])
        .expect("append");
    log.truncate_after(last.index).expect("truncate");
    log.release_excess(next.index, 0).expect("release");
    assert_eq!(log.base(), last);
    last
}

async fn a_released_log_leaves_a_gap_only_if_an_entry_is_missing<W: Workload>() {
    for (seen, ranges) in [(3, 1), (2, 2)] {
        let setup = Standalone::new();
        let (node, mut writer) = setup.node::<W>("data").await;
        let archiver = setup.archiver(&["--interval=50ms"]);
        setup.settle().await;
        create_all(&mut writer, 0..seen).await;
        setup.settle().await;
        terminate(archiver).await;
        create_all(&mut writer, seen..3).await;
        drop(writer);
        terminate(node).await;
        release_log(&setup.bucket.scratch("data"));

        let (_node, mut writer) = setup.node::<W>("data").await;
        create_all(&mut writer, 3..5).await;
        let archiver = setup.archiver(&["--interval=50ms"]);
        setup.settle().await;
        terminate(archiver).await;
        let catalog = setup.catalog().await;
        assert_eq!(
            (catalog.ranges().len(), catalog.bases().count()),
            (ranges, ranges)
        );
        assert_eq!(setup.logged("has a gap"), ranges - 1);
        assert_holds::<W>(&setup.bucket.restore::<W>(&[], 1).await, 0, 5).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_released_log_of_another_history_does_not_continue_the_archive() {
    let setup = Standalone::new();
    let dirs = ["data", "copy"].map(|dir| setup.bucket.scratch(dir));
    terminate(setup.node::<Client>("data").await.0).await;
    let copied = std::process::Command::new("cp")
        .arg("-R")
        .args(&dirs)
        .status();
    assert!(copied.expect("run").success());

    let (node, mut writer) = setup.node::<Client>("data").await;
    create_all(&mut writer, 0..1).await;
    let archiver = setup.archiver(&["--interval=50ms"]);
    setup.settle().await;
    terminate(archiver).await;
    drop(writer);
    terminate(node).await;
    let before = setup.catalog().await;

    let (node, mut writer) = setup.node::<Client>("copy").await;
    create_all(&mut writer, 1..2).await;
    drop(writer);
    terminate(node).await;
    assert_eq!(release_log(&dirs[1]), before.ranges()[0].end);
    let (_node, mut writer) = setup.node::<Client>("copy").await;
    create_all(&mut writer, 2..3).await;
    let archiver = setup.archiver(&["--interval=50ms"]);
    setup.wait_logged(ARCHIVE_CONFLICT, 1).await;
    terminate(archiver).await;
    assert_eq!(setup.catalog().await, before);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_entries_that_one_node_has_released_are_archived_from_another() {
    let bucket = Bucket::new();
    let (mut cluster, mut archiver, mut writer) = archived::<Client>(&bucket, 2, &[]).await;
    let mut sources = Vec::new();
    archiver
        .configure(|config| sources.append(&mut config.sources))
        .await;
    let idle = archiver.wait("no source", |report| report.source.is_empty());
    idle.await.expect("reported");
    create_all(&mut writer, 0..3).await;
    catch_up(&cluster, 1).await;
    shut_down(&mut cluster, 1);
    release_log(cluster.node(1).data_dir());
    cluster.start_node(1).await.expect("restart");
    create_all(&mut writer, 3..5).await;
    catch_up(&cluster, 1).await;

    sources.reverse();
    archiver.configure(|config| config.sources = sources).await;
    let report = archiver.catch_up(&cluster).await.expect("archived");
    assert_eq!(
        (report.restorable.len(), report.bases.len()),
        (1, 1),
        "{}",
        archiver.log()
    );
    assert_holds::<Client>(&bucket.restore::<Client>(&[], 1).await, 0, 5).await;
}
