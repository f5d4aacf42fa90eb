//! What other users of the host can read.

use std::fs::{self, Permissions};
use std::os::unix::fs::{PermissionsExt as _, chown};
use std::path::Path;
use std::process::Command;

use standby_control::archive::RESTORED;

use crate::backup::bucket::{Bucket, archived, eventually};
use crate::support::{binary, create_all};
use crate::workload::Zeo;
use crate::zeo::standalone::{start, terminate};

const LISTEN: &str = "--client-listen=127.0.0.1:0";

fn mode(path: &Path) -> u32 {
    path.metadata().expect("it exists").permissions().mode() & 0o7777
}

fn set_mode(path: &Path, mode: u32) {
    fs::set_permissions(path, Permissions::from_mode(mode)).expect("change the mode");
}

#[track_caller]
fn assert_private(dir: &Path) {
    let mut find = Command::new("find");
    let found = find.arg(dir).args(["-perm", "/007"]).output().expect("run");
    assert_eq!(String::from_utf8_lossy(&found.stdout), "");
    assert_eq!(mode(dir) & 0o050, 0o050, "the group keeps its access");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn data_backups_and_exports_give_nothing_to_others() {
    let bucket = Bucket::new();
    let (cluster, archiver, mut writer) = archived::<Zeo>(&bucket, 1, &[]).await;
    create_all(&mut writer, 0..1).await;
    archiver.catch_up(&cluster).await.expect("archived");
    drop(archiver);
    assert_private(&cluster.node(0).data_dir().join("log"));
    let [archive, data, export] = ["bucket/loopback", "data", "export"].map(|n| bucket.scratch(n));
    assert_private(&archive);

    let restored = bucket.run_in::<Zeo>("restore", &data, &[]).await;
    restored.assert(RESTORED, "restored");
    let mut command = Command::new(binary());
    command.arg("export").arg(export.join("Data.fs"));
    let exported = command.arg("--data-dir").arg(&data).output().expect("run");
    assert!(exported.status.success(), "{exported:?}");
    assert_private(&data);
    assert_private(&export);

    set_mode(&archive, 0o755);
    let _archiver = bucket.archiver(&cluster, &[]).await;
    let is_restricted = async || (mode(&archive) == 0o750).then_some(());
    eventually("an earlier version's archive", is_restricted).await;
}

#[tokio::test]
async fn a_start_restricts_the_directories_that_the_node_owns() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let [data, log] = ["data", "data/log"].map(|name| dir.path().join(name));
    terminate(start(&data, &[LISTEN]).await.0).await;
    set_mode(&data, 0o2775);
    let mut other_interface = Command::new(binary());
    other_interface.args(["--standalone", LISTEN, "--data-dir"]);
    assert!(!other_interface.arg(&data).status().expect("run").success());
    assert_eq!(mode(&data), 0o2775, "a refused start changes nothing");
    terminate(start(&data, &[LISTEN]).await.0).await;
    // The kubelet changes every file's group again unless it finds these bits.
    assert_eq!(mode(&data), 0o2770);

    chown(&data, Some(1), None).expect("the test runs as root");
    set_mode(&data, 0o777);
    set_mode(&log, 0o755);
    terminate(start(&data, &[LISTEN]).await.0).await;
    assert_eq!([mode(&data), mode(&log)], [0o777, 0o750]);
}

#[tokio::test]
async fn a_blob_directory_is_open_to_others_only_while_it_is_shared() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let [data, blobs, usual] = ["data", "blobs", "usual"].map(|name| dir.path().join(name));
    fs::create_dir(&usual).expect("a directory");
    let blob_dir = format!("--zeo-blob-dir={}", blobs.display());
    let shared = [LISTEN, &blob_dir, "--zeo-shared-blob-dir"];
    terminate(start(&data, &shared).await.0).await;
    assert_eq!([mode(&blobs), mode(&blobs.join("tmp"))], [mode(&usual); 2]);
    assert_eq!(mode(&data) & 0o007, 0);
    terminate(start(&data, &shared[..2]).await.0).await;
    assert_eq!(mode(&blobs) & 0o007, 0);
}
