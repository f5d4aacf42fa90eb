//! An archiver that reconnects to a node without log, as on a full disk.

use std::path::Path;

use bytes::Bytes;
use etcd_client::Client;
use standby_control::archive::ARCHIVE_CONFLICT;
use standby_core::{Entry, Position};
use standby_store::log::{Log, LogOptions};

use super::standalone::{Standalone, terminate};
use crate::support::{assert_holds, create_all};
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
    for (archived, ranges) in [(3, 1), (2, 2)] {
        let setup = Standalone::new();
        let (node, mut writer) = setup.node::<W>("data").await;
        let archiver = setup.archiver(&["--interval=50ms"]);
        setup.settle().await;
        create_all(&mut writer, 0..archived).await;
        setup.settle().await;
        terminate(archiver).await;
        create_all(&mut writer, archived..3).await;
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
