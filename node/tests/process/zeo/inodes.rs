//! Volumes that run out of inodes, and blob directories that cannot take a blob.

use std::fs::{self, File};
use std::process::Command;

use standby_store::disk::disk_space;
use standby_testkit::{LoopbackCluster, Tmpfs};
use standby_zeo_protocol::{Oid, Tid};
use standby_zeo_transfer::{Client, ClientError};
use tempfile::TempDir;

use super::client::Zeo;
use super::standalone;
use crate::metrics::http_get;
use crate::support::{SMALL_SEGMENTS, catch_up, client, shut_down, start_with, take_over};
use crate::workload::Workload;

const RECORD: &[u8] = b"cZODB.blob\nBlob\n.N.";
const CONTENT: &[u8] = b"thumbnail";

fn remount(disk: &Tmpfs, option: &str) {
    let mut mount = Command::new("mount");
    mount
        .args(["-o", &format!("remount,{option}")])
        .arg(disk.path());
    assert!(mount.status().expect("mount runs").success());
}

/// A cluster whose node 2 has a volume of its own with 400 inodes.
pub async fn cluster_with_small_follower<W: Workload>(flags: &[&str]) -> (Tmpfs, LoopbackCluster) {
    let disk = Tmpfs::mount(512);
    let mut cluster = start_with::<W>(3, flags).await;
    remount(&disk, "nr_inodes=400");
    shut_down(&mut cluster, 2);
    restart_on(&disk, &mut cluster, 2).await;
    (disk, cluster)
}

/// Moves the volume of a stopped node to `disk`, and starts the node.
pub async fn restart_on(disk: &Tmpfs, cluster: &mut LoopbackCluster, at: usize) {
    let data = cluster.node(at).data_dir();
    let moved = disk.path().join("data");
    assert!(
        Command::new("mv")
            .arg(data)
            .arg(&moved)
            .status()
            .expect("mv runs")
            .success()
    );
    std::os::unix::fs::symlink(moved, data).expect("a link");
    cluster.start_node(at).await.expect("restart");
}

/// Takes all free inodes until the result is dropped.
pub fn exhaust(disk: &Tmpfs) -> TempDir {
    let ballast = tempfile::tempdir_in(disk.path()).expect("a directory");
    let mut files = 0;
    while File::create(ballast.path().join(files.to_string())).is_ok() {
        files += 1;
    }
    ballast
}

async fn commit_blob(client: &mut Client, oid: u64, content: &[u8]) -> Result<Tid, ClientError> {
    let id = client.begin();
    client
        .store_blob(id, (Oid(oid), Tid::ZERO, RECORD), content)
        .await?;
    client.vote(id).await?;
    client.finish(id).await
}

/// `tids` are those of the objects from 1 on.
async fn assert_blobs(cluster: &LoopbackCluster, tids: &[Tid]) {
    let Zeo(mut reader) = Zeo::read_only(cluster.node(2)).await.expect("connect");
    for (tid, oid) in tids.iter().zip(1..) {
        let mut content = Vec::new();
        reader
            .load_blob(Oid(oid), *tid, &mut content)
            .await
            .expect("the blob loads");
        assert_eq!(content, CONTENT);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_primary_that_is_low_on_inodes_refuses_blobs_until_a_pack() {
    let (disk, mut cluster) = cluster_with_small_follower::<Zeo>(&[SMALL_SEGMENTS]).await;
    cluster.pair_with(2).await.unwrap();
    cluster.kill(0).unwrap();
    take_over(&mut cluster, 2, 1).await;
    let (Zeo(mut writer), mut tids) = (client(&cluster, 2).await, Vec::new());
    let error = loop {
        match commit_blob(&mut writer, tids.len() as u64 + 1, CONTENT).await {
            Ok(tid) => tids.push(tid),
            Err(error) => break error,
        }
    };
    assert!(error.to_string().contains("out of inodes"), "{error}");
    assert!(tids.len() > 20);
    assert_blobs(&cluster, &tids).await;

    // A tmpfs counts each blob's second name until the next checkpoint.
    remount(&disk, &format!("nr_inodes={}", 400 - tids.len()));
    cluster
        .wait(2, "low inodes", |report| {
            report.inodes_low && !report.disk_full
        })
        .await
        .unwrap();
    let metrics = http_get(&cluster.node(2).probe_address(), "/metrics").await;
    assert!(metrics.contains("\nstandby_node_inodes_low 1"));
    writer
        .commit(&[(Oid::ROOT, Tid::ZERO, RECORD)])
        .await
        .unwrap();
    writer.call("pack", (1e10, true)).await.unwrap();
    commit_blob(&mut writer, 1_000, CONTENT).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_without_inodes_starts_and_applies_and_later_restores_its_layout() {
    let (disk, mut cluster) = cluster_with_small_follower::<Zeo>(&[SMALL_SEGMENTS]).await;
    let (Zeo(mut writer), mut tids) = (client(&cluster, 0).await, Vec::new());
    for oid in 1..=80 {
        tids.push(commit_blob(&mut writer, oid, CONTENT).await.unwrap());
    }
    catch_up(&cluster, 2).await;
    shut_down(&mut cluster, 2);
    let _ballast = exhaust(&disk);
    assert_eq!(disk_space(disk.path()).unwrap().inodes.free, 0);
    tids.push(commit_blob(&mut writer, 81, CONTENT).await.unwrap());
    let blobs = cluster.node(2).data_dir().join("engine/blobs");
    for is_flat in [true, false] {
        cluster.start_node(2).await.unwrap();
        catch_up(&cluster, 2).await;
        assert_blobs(&cluster, &tids).await;
        assert_eq!(fs::read_dir(&blobs).unwrap().count() > 2, is_flat);
        cluster.kill(2).unwrap();
        remount(&disk, "nr_inodes=2000");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_that_cannot_free_inodes_reports_a_full_disk_and_waits() {
    let (disk, cluster) = cluster_with_small_follower::<Zeo>(&[SMALL_SEGMENTS]).await;
    catch_up(&cluster, 2).await;
    let (Zeo(mut writer), ballast) = (client(&cluster, 0).await, exhaust(&disk));
    let tid = commit_blob(&mut writer, 1, CONTENT).await.unwrap();
    let waiting = cluster.wait(2, "a wait for inodes", |report| {
        report.disk_full && report.inodes_low && report.applying_ms > 0
    });
    waiting.await.unwrap();
    drop(ballast);
    catch_up(&cluster, 2).await;
    assert_blobs(&cluster, &[tid]).await;
}

#[tokio::test]
async fn an_external_blob_directory_that_cannot_take_a_blob_fails_the_vote() {
    let data = tempfile::tempdir().unwrap();
    let disk = Tmpfs::mount(2);
    let blob_dir = format!("--zeo-blob-dir={}", disk.path().display());
    let (_node, address) =
        standalone::start(data.path(), &["--client-listen=127.0.0.1:0", &blob_dir]).await;
    let (Zeo(mut writer), content) = (Zeo::connect_to(&address).await.unwrap(), vec![1; 3 << 20]);
    for (option, cause) in [
        ("rw", "too full"),
        ("size=16m,nr_inodes=8", "out of inodes"),
        ("ro,nr_inodes=1000", "Read-only"),
    ] {
        remount(&disk, option);
        let error = commit_blob(&mut writer, 1, &content).await.unwrap_err();
        assert!(error.to_string().contains(cause), "{error}");
    }
    remount(&disk, "rw");
    commit_blob(&mut writer, 1, &content).await.unwrap();
}
