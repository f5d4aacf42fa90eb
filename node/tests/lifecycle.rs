//! Graceful shutdown, client-requested switchover and full disks, with real processes.

use std::fs::File;
use std::io::Write as _;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use etcd_client::Client;
use standby_core::ClusterId;
use standby_node::disk_watch::reserve_bytes;
use standby_store::disk::disk_space;
use standby_testkit::{LoopbackCluster, NodeProcess};

/// Room for one node's log and state, and for the reserve.
const SMALL_DISK: &str = "size=640m";
/// Timeout for the node to notice a change in free space.
const NOTICED_MS: u64 = 20_000;

fn binary() -> &'static Path {
    Path::new(env!("CARGO_BIN_EXE_standby-node"))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_primary_that_is_asked_to_end_hands_over_and_loses_nothing() {
    let mut cluster = LoopbackCluster::start(binary(), 3, None)
        .await
        .expect("start");
    let mut old = cluster.client(0).await;
    for n in 0..50 {
        let put = old.put(format!("key-{n}"), "value", None).await;
        put.expect("acknowledged");
    }
    let last = Instant::now();
    cluster.terminate(0).expect("the node is running");
    cluster
        .wait(0, "a switchover request", |report| report.wants_handover)
        .await
        .expect("the node requests a switchover");
    cluster.step_down(0).await.expect("step down");
    cluster.promote(1, true).await.expect("promote the standby");
    cluster.pair_with(2).await.expect("the replica catches up");
    cluster.wait_serving(1).await.expect("the primary serves");
    let mut new = cluster.client(1).await;
    new.put("after", "value", None).await.expect("acknowledged");
    eprintln!("gap for writers: {} ms", last.elapsed().as_millis());
    let status = cluster.wait_ended(0).expect("the node exits");
    assert!(status.success(), "{status}");
    for n in 0..50 {
        let answer = new.get(format!("key-{n}"), None).await.expect("readable");
        assert_eq!(answer.kvs().len(), 1, "key-{n} is lost");
    }
}

#[test]
fn a_node_that_is_asked_to_end_while_it_starts_ends_at_once() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let certificate = dir.path().join("tls.crt");
    // Opening a FIFO blocks until its other end is opened, which stalls the startup.
    let made = Command::new("mkfifo").arg(&certificate).status();
    assert!(made.expect("run mkfifo").success());
    let mut node = NodeProcess::new("a", dir.path(), dir.path(), &ClusterId("c".into()))
        .expect("ports are free")
        .with_tls(dir.path().to_owned(), "disabled");
    node.start(binary()).expect("start");
    let pipe = File::options().write(true).open(&certificate);
    let _held = pipe.expect("the node opens its certificate");
    node.signal("TERM").expect("the node is running");
    let ended = node.wait().expect("the node exits");
    assert!(ended.success(), "{ended}: {}", node.log_tail());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_moves_the_leader_by_way_of_the_operator() {
    let mut cluster = LoopbackCluster::start(binary(), 3, None)
        .await
        .expect("start");
    let mut old = cluster.client(0).await;
    let members = old.member_list().await.expect("the request succeeds");
    let id_of = |name: &str| {
        let member = members.members().iter().find(|m| m.name() == name);
        member.expect("the node is a member").id()
    };
    let refused = old.move_leader(id_of("node-2")).await;
    let refused = refused
        .expect_err("the target is not synchronous")
        .to_string();
    assert!(refused.contains("bad leader transferee"), "{refused}");

    let target = id_of("node-1");
    let asked = tokio::spawn(async move { old.move_leader(target).await });
    cluster
        .wait(0, "a switchover request", |report| {
            report.wants_switchover_to == "node-1"
        })
        .await
        .expect("the node requests a switchover");
    cluster.step_down(0).await.expect("step down");
    cluster.promote(1, true).await.expect("promote");
    cluster
        .pair_with(0)
        .await
        .expect("the old primary catches up");
    cluster.wait_serving(1).await.expect("the primary serves");
    asked.await.expect("no panic").expect("MoveLeader succeeds");
    cluster
        .wait(0, "no switchover request", |report| {
            report.wants_switchover_to.is_empty()
        })
        .await
        .expect("the request is cleared");
    let mut new = cluster.client(1).await;
    assert_eq!(
        new.status().await.expect("the request succeeds").leader(),
        target
    );
}

/// A file system of its own; unmounted when dropped.
struct SmallDisk {
    dir: tempfile::TempDir,
}

impl SmallDisk {
    fn mount(size: &str) -> Option<Self> {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let mounted = Command::new("mount")
            .args(["-t", "tmpfs", "-o", size, "none"])
            .arg(dir.path())
            .status();
        mounted
            .is_ok_and(|status| status.success())
            .then_some(Self { dir })
    }

    /// Leaves only half of what must stay free.
    fn fill(&self) {
        let space = disk_space(self.dir.path()).expect("it is mounted");
        self.fill_but(reserve_bytes(space.total_bytes) / 2);
    }

    /// Leaves only so much.
    fn fill_but(&self, leave: u64) {
        let space = disk_space(self.dir.path()).expect("it is mounted");
        let mut ballast = File::create(self.dir.path().join("ballast")).expect("it has room");
        let piece = vec![0; 1 << 20];
        let mut left = space.free_bytes.saturating_sub(leave);
        while left > 0 {
            let part = piece.len().min(usize::try_from(left).unwrap_or(usize::MAX));
            ballast.write_all(&piece[..part]).expect("it has room");
            left -= part as u64;
        }
    }

    fn free(&self) {
        std::fs::remove_file(self.dir.path().join("ballast")).expect("it is there");
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        let unmounted = Command::new("umount")
            .arg("-l")
            .arg(self.dir.path())
            .status();
        assert!(
            unmounted.is_ok_and(|status| status.success()),
            "it was mounted"
        );
    }
}

/// Repeats a put until its result satisfies `wanted`.
async fn until(client: &mut Client, what: &str, wanted: impl Fn(Result<(), String>) -> bool) {
    let begun = Instant::now();
    loop {
        let put = client.put("probe", "value", None).await;
        if wanted(put.map(drop).map_err(|error| error.to_string())) {
            return;
        }
        assert!(
            begun.elapsed().as_millis() < u128::from(NOTICED_MS),
            "timed out waiting for {what}"
        );
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_nearly_full_disk_refuses_writes_and_heals_when_room_is_made() {
    let Some(disk) = SmallDisk::mount(SMALL_DISK) else {
        eprintln!("skipped: no file system can be mounted here (needs root)");
        return;
    };
    let cluster = LoopbackCluster::start(binary(), 1, Some(disk.dir.path()))
        .await
        .expect("start");
    let mut client = cluster.client(0).await;
    client
        .put("key", "value", None)
        .await
        .expect("acknowledged");
    disk.fill();
    until(&mut client, "NOSPACE", |put| {
        put.is_err_and(|error| error.contains("mvcc: database space exceeded"))
    })
    .await;
    let answer = client.get("key", None).await.expect("reads still work");
    assert_eq!(answer.kvs()[0].value(), b"value");
    client
        .delete("key", None)
        .await
        .expect("deletes still work");
    disk.free();
    until(&mut client, "room", |put| put.is_ok()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_smallest_disk_takes_writes_and_a_smaller_one_is_refused() {
    let Some(disk) = SmallDisk::mount("size=448m") else {
        eprintln!("skipped: no file system can be mounted here (needs root)");
        return;
    };
    let cluster = LoopbackCluster::start(binary(), 1, Some(disk.dir.path()))
        .await
        .expect("start");
    let mut client = cluster.client(0).await;
    // More than one log segment.
    for n in 0..80 {
        let put = client.put(format!("key-{}", n % 8), vec![1; 1 << 20], None);
        put.await.expect("acknowledged");
    }
    drop(cluster);

    let small = SmallDisk::mount("size=440m").expect("the first one was mounted");
    let node = Command::new(binary())
        .args(["--standalone", "--client-listen", "127.0.0.1:0"])
        .arg("--data-dir")
        .arg(small.dir.path())
        .output()
        .expect("start");
    assert!(!node.status.success());
    let said = String::from_utf8_lossy(&node.stderr);
    assert!(said.contains("at least 469762048 are needed"), "{said}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_disk_without_a_byte_left_ends_no_process_and_heals() {
    let Some(disk) = SmallDisk::mount(SMALL_DISK) else {
        eprintln!("skipped: no file system can be mounted here (needs root)");
        return;
    };
    let mut cluster = LoopbackCluster::start(binary(), 1, Some(disk.dir.path()))
        .await
        .expect("start");
    let mut first = cluster.client(0).await;
    let put = first.put("key", "value", None).await;
    put.expect("acknowledged");
    disk.fill_but(0);
    let told = cluster.wait(0, "a full disk", |report| report.disk_full);
    told.await.expect("the node reports a full disk");
    until(&mut first, "NOSPACE", |put| put.is_err()).await;
    let answer = first.get("key", None).await.expect("reads still work");
    assert_eq!(answer.kvs()[0].value(), b"value");
    assert!(cluster.runs(0).expect("the process was started"));

    // On a full disk, startup waits for space if it needs any, and does not exit.
    cluster.kill(0).expect("the node is running");
    cluster.launch(0).expect("restart");
    let waits = cluster.wait_said_or_open(0, "startup is waiting for disk space");
    waits.await.expect("the node waits or starts");
    assert!(cluster.runs(0).expect("the process was started"));
    disk.free();
    cluster.meet(0).await.expect("the node opens its ports");
    cluster.promote(0, true).await.expect("promote");
    cluster.go_alone(0).await.expect("go alone");
    cluster.wait_serving(0).await.expect("the primary serves");
    let mut second = cluster.client(0).await;
    until(&mut second, "room", |put| put.is_ok()).await;
    let answer = second.get("key", None).await.expect("readable");
    assert_eq!(answer.kvs()[0].value(), b"value");
}
