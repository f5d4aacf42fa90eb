//! Restores that name no source, from a URL to which restored clusters back up too (B9).

use std::fs;

use standby_control::archive::{ARCHIVE_AMBIGUOUS, RESTORED};

use super::bucket::{archived, time_between_writes};
use super::standalone::{Standalone, terminate};
use crate::support::{assert_holds, create_all};
use crate::workload::Workload;

for_each_interface!(a_restored_cluster_supersedes_its_source_until_that_is_archived_again);

async fn a_restored_cluster_supersedes_its_source_until_that_is_archived_again<W: Workload>() {
    let setup = Standalone::new();
    let bucket = &setup.bucket;
    let (source, archiver, mut writer) = archived::<W>(bucket, 1, &[]).await;
    create_all(&mut writer, 0..1).await;
    let time = time_between_writes(&archiver).await;
    create_all(&mut writer, 1..2).await;
    archiver.catch_up(&source).await.expect("archived");
    drop(archiver);

    // The source's archive reaches beyond this target, which is no growth.
    let dir = bucket.scratch("drill");
    let restored = bucket
        .run_in::<W>("restore", &dir, &["--time", &time])
        .await;
    restored.assert(RESTORED, "loopback");
    let (_drill, _client) = setup.node::<W>("drill").await;
    let archiver = setup.archiver(&["--interval=50ms", "--restored-from=loopback"]);
    setup.wait_logged("completed a base backup", 1).await;
    terminate(archiver).await;
    let restore = async || bucket.run::<W>("restore", &[]).await;
    restore().await.assert(RESTORED, "cluster standalone-");

    let archiver = bucket.archiver(&source, &[]).await;
    create_all(&mut writer, 2..3).await;
    archiver.catch_up(&source).await.expect("archived");
    drop((source, archiver));
    let refused = restore().await;
    refused.assert(ARCHIVE_AMBIGUOUS, "and loopback kept running");
    refused.assert(ARCHIVE_AMBIGUOUS, "Z), standalone-");

    // Versions up to 0.2.0 left no record.
    fs::remove_dir_all(bucket.scratch("bucket/loopback/restores")).expect("remove");
    restore().await.assert(ARCHIVE_AMBIGUOUS, "no record shows");

    // Nor does a restore that cannot write to the archive.
    fs::write(bucket.scratch("bucket/loopback/restores"), "").expect("write");
    let named = bucket.restore::<W>(&["--source-cluster-id=loopback"], 1);
    assert_holds::<W>(&named.await, 0, 3).await;
}
