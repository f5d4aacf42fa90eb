//! Graceful shutdown, client-requested switchover and full disks, with real processes.

use std::fs::File;
use std::os::unix::net::UnixDatagram;
use std::process::{Command, Stdio};
use std::time::Duration;

use etcd_client::Client;
use standby_core::ClusterId;
use standby_node::disk_watch::reserve_bytes;
use standby_store::disk::disk_space;
use standby_testkit::{LoopbackCluster, NodeProcess, Polling, Tmpfs};

use crate::support::{assert_holds, binary, client, create_all, start, take_over};
use crate::workload::Workload;

/// Enough for one node's log and state, plus the reserve.
const SMALL_DISK_MIB: u64 = 640;
/// Timeout for the node to notice a change in free space.
const NOTICED_MS: u64 = 20_000;

for_each_interface!(sigterm_on_the_primary_switches_over_without_loss);

async fn sigterm_on_the_primary_switches_over_without_loss<W: Workload>() {
    let mut cluster = start::<W>(3).await;
    create_all(&mut client::<W>(&cluster, 0).await, 0..50).await;
    cluster.terminate(0).expect("the node is running");
    cluster
        .wait(0, "a switchover request", |report| report.wants_handover)
        .await
        .expect("the node requests a switchover");
    cluster.step_down(0).await.expect("step down");
    take_over(&mut cluster, 1, 2).await;
    create_all(&mut client::<W>(&cluster, 1).await, 50..51).await;
    let status = cluster.wait_for_exit(0).expect("the node exits");
    assert!(status.success(), "{status}");
    assert_holds::<W>(&cluster, 1, 51).await;
}

#[test]
fn a_standalone_node_reports_readiness_to_systemd() {
    for interface in ["--interface=etcd", "--interface=zeo"] {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let path = dir.path().join("notify");
        let systemd = UnixDatagram::bind(&path).expect("bind");
        let limit = Some(Duration::from_mins(1));
        systemd.set_read_timeout(limit).expect("set a timeout");
        let mut node = Command::new(binary())
            .args(["--standalone", interface, "--data-dir"])
            .arg(dir.path().join("data"))
            .arg("--client-listen=127.0.0.1:0")
            .env("NOTIFY_SOCKET", &path)
            .stderr(Stdio::null())
            .spawn()
            .expect("start");
        let mut message = [0; 64];
        let received = systemd.recv(&mut message);
        node.kill().expect("kill");
        node.wait().expect("the node exits");
        assert_eq!(&message[..received.expect(interface)], b"READY=1\n");
    }
}

#[test]
fn sigterm_during_startup_exits_immediately() {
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
    let exit = node.wait().expect("the node exits");
    assert!(exit.success(), "{exit}: {}", node.log_tail());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn move_leader_requests_a_switchover_from_the_operator() {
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

/// Fills `disk` until only `leave_bytes` are free.
fn fill(disk: &Tmpfs, leave_bytes: u64) {
    let space = disk_space(disk.path()).expect("read the free space");
    let filled = disk.fill(space.free_bytes.saturating_sub(leave_bytes));
    filled.expect("fill the disk");
}

/// Waits until `node` has preallocated its next log segment, which would otherwise take the space that
/// [`fill`] leaves.
async fn wait_for_spare_segment(node: &NodeProcess) {
    let is_complete = async || {
        let files = std::fs::read_dir(node.data_dir().join("log")).expect("list the log");
        let size_and_kind = |file: std::fs::DirEntry| {
            let is_spare = file.path().extension().is_some_and(|kind| kind == "spare");
            Some((file.metadata().ok()?.len(), is_spare))
        };
        // A finished spare is as large as a segment, and wins the tie.
        let largest = files.flatten().filter_map(size_and_kind).max();
        largest.is_some_and(|(_, is_spare)| is_spare)
    };
    let polling = Polling::new(Duration::from_millis(NOTICED_MS), 50);
    let waited = polling.until("a spare segment", is_complete).await;
    waited.expect("the node preallocates a segment");
}

/// Repeats a put until its result satisfies `wanted`.
async fn until(client: &mut Client, what: &str, wanted: impl Fn(Result<(), String>) -> bool) {
    let noticed = Polling::new(Duration::from_millis(NOTICED_MS), 50).until(what, async || {
        let put = client.put("probe", "value", None).await;
        wanted(put.map(drop).map_err(|error| error.to_string()))
    });
    noticed.await.expect("the node notices the change");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nearly_full_disk_refuses_writes_until_space_is_freed() {
    let disk = Tmpfs::mount(SMALL_DISK_MIB);
    let cluster = LoopbackCluster::start(binary(), 1, Some(disk.path()))
        .await
        .expect("start");
    let mut client = cluster.client(0).await;
    client
        .put("key", "value", None)
        .await
        .expect("acknowledged");
    wait_for_spare_segment(cluster.node(0)).await;
    fill(&disk, reserve_bytes(SMALL_DISK_MIB << 20) / 2);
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
    disk.free().expect("free the disk");
    until(&mut client, "a successful write", |put| put.is_ok()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn minimum_disk_size_works_and_a_smaller_one_is_rejected() {
    let disk = Tmpfs::mount(448);
    let cluster = LoopbackCluster::start(binary(), 1, Some(disk.path()))
        .await
        .expect("start");
    let mut client = cluster.client(0).await;
    // More than one log segment.
    for n in 0..80 {
        let put = client.put(format!("key-{}", n % 8), vec![1; 1 << 20], None);
        put.await.expect("acknowledged");
    }
    drop(cluster);

    let small = Tmpfs::mount(440);
    let node = Command::new(binary())
        .args(["--standalone", "--client-listen", "127.0.0.1:0"])
        .arg("--data-dir")
        .arg(small.path())
        .output()
        .expect("start");
    assert!(!node.status.success());
    let message = String::from_utf8_lossy(&node.stderr);
    assert!(
        message.contains("at least 469762048 are needed"),
        "{message}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn completely_full_disk_causes_no_exit_and_recovers() {
    let disk = Tmpfs::mount(SMALL_DISK_MIB);
    let mut cluster = LoopbackCluster::start(binary(), 1, Some(disk.path()))
        .await
        .expect("start");
    let mut first = cluster.client(0).await;
    for value in ["compacted", "value"] {
        first.put("key", value, None).await.expect("acknowledged");
    }
    let physical = etcd_client::CompactionOptions::new().with_physical();
    first.compact(3, Some(physical)).await.expect("compacted");
    wait_for_spare_segment(cluster.node(0)).await;
    fill(&disk, 0);
    let reported = cluster.wait(0, "a full disk", |report| report.disk_full);
    reported.await.expect("the node reports a full disk");
    until(&mut first, "NOSPACE", |put| put.is_err()).await;
    let refused = first
        .defragment()
        .await
        .expect_err("nothing fits")
        .to_string();
    assert!(refused.contains("bytes of disk space"), "{refused}");
    let answer = first.get("key", None).await.expect("reads still work");
    assert_eq!(answer.kvs()[0].value(), b"value");
    assert!(cluster.is_running(0).expect("the process was started"));

    // On a full disk, startup waits for space if it needs any, and does not exit.
    cluster.kill(0).expect("the node is running");
    cluster.launch(0).expect("restart");
    let waits = cluster.wait_for_log_or_control_port(0, "startup is waiting for disk space");
    waits.await.expect("the node waits or starts");
    assert!(cluster.is_running(0).expect("the process was started"));
    disk.free().expect("free the disk");
    cluster.attach(0).await.expect("the node opens its ports");
    cluster.promote(0, true).await.expect("promote");
    cluster.go_alone(0).await.expect("go alone");
    cluster.wait_serving(0).await.expect("the primary serves");
    let mut second = cluster.client(0).await;
    until(&mut second, "a successful write", |put| put.is_ok()).await;
    let answer = second.get("key", None).await.expect("readable");
    assert_eq!(answer.kvs()[0].value(), b"value");
}
