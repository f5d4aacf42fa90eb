//! Catching up beyond the retained log: only what is missing is sent, in full or by fast recovery.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use standby_testkit::LoopbackCluster;
use standby_zeo_protocol::Oid;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};

use super::client::Zeo;
use crate::snapshot::{SHORT_LOG, large_value, wait_released};
use crate::support::{catch_up, client, shut_down, start_with, take_over, value};
use crate::workload::Workload as _;

const MIB: u64 = 1 << 20;

/// What a proxy has passed from the primary to a follower.
#[derive(Default)]
struct Traffic {
    bytes: AtomicU64,
    interruptions: AtomicU64,
}

/// Stops node 2 with all that it has applied checkpointed. After its restart it reaches node 0
/// through a proxy that closes each connection after `limit` bytes. Returns its applied index.
async fn stop_behind_proxy(cluster: &mut LoopbackCluster, limit: u64) -> (u64, Arc<Traffic>) {
    let held = catch_up(cluster, 2).await;
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let proxy = listener.local_addr().expect("an address").to_string();
    let primary = cluster.node(0).peer_address();
    let traffic = Arc::new(Traffic::default());
    let counted = Arc::clone(&traffic);
    tokio::spawn(async move {
        while let Ok((follower, _)) = listener.accept().await {
            tokio::spawn(relay(
                follower,
                primary.clone(),
                limit,
                Arc::clone(&counted),
            ));
        }
    });
    // The node must store the address now, because it dials before the operator reaches it.
    cluster.route_through(2, Some(&proxy)).await.expect("push");
    cluster.fresh_report(2).await.expect("the node reports");
    shut_down(cluster, 2);
    (held, traffic)
}

async fn relay(
    mut follower: TcpStream,
    primary: String,
    limit: u64,
    traffic: Arc<Traffic>,
) -> std::io::Result<()> {
    let mut primary = TcpStream::connect(primary).await?;
    let ((mut requests, mut to_follower), (replies, mut to_primary)) =
        (follower.split(), primary.split());
    let mut replies = replies.take(limit);
    let mut buffer = vec![0; 64 << 10];
    let downstream = async {
        while let count @ 1.. = replies.read(&mut buffer).await? {
            to_follower.write_all(&buffer[..count]).await?;
            traffic.bytes.fetch_add(count as u64, Ordering::SeqCst);
        }
        let interrupted = u64::from(replies.limit() == 0);
        traffic
            .interruptions
            .fetch_add(interrupted, Ordering::SeqCst);
        to_follower.shutdown().await
    };
    // Read until the follower closes too. A reset would discard bytes that were already counted.
    let upstream = tokio::io::copy(&mut requests, &mut to_primary);
    tokio::try_join!(downstream, upstream).map(drop)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn interrupted_resync_resumes_in_the_same_process_and_sends_only_what_is_missing() {
    const HELD_MIB: u64 = 12;
    const MISSING_MIB: u64 = 20;
    let mut cluster = start_with::<Zeo>(3, &SHORT_LOG).await;
    let mut writer = client::<Zeo>(&cluster, 0).await;
    let all = 0..HELD_MIB + MISSING_MIB;
    for n in 0..HELD_MIB {
        writer
            .create(n, large_value(n))
            .await
            .expect("acknowledged");
    }
    // No single connection can carry all that is missing.
    let (held, traffic) = stop_behind_proxy(&mut cluster, 8 * MIB).await;
    for n in HELD_MIB..all.end {
        writer
            .create(n, large_value(n))
            .await
            .expect("acknowledged");
    }
    wait_released(&cluster, held).await;

    cluster.start_node(2).await.expect("restart");
    catch_up(&cluster, 2).await;
    assert!(cluster.is_running(2).expect("the process was started"));
    assert!(traffic.interruptions.load(Ordering::SeqCst) >= 2);
    let sent = traffic.bytes.load(Ordering::SeqCst);
    // Each interruption repeats at most one record.
    let expected = MISSING_MIB * MIB..(MISSING_MIB + 3) * MIB;
    assert!(expected.contains(&sent), "{sent} bytes were sent");
    let found = Zeo::contents(cluster.node(2)).await.expect("readable");
    assert!(found.into_iter().eq(all.map(|n| (n, large_value(n)))));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn fast_recovery_sends_only_current_revisions_and_answers_around_the_hole() {
    let flags = [&SHORT_LOG[..], &["--zeo-recovery=fast"]].concat();
    let mut cluster = start_with::<Zeo>(3, &flags).await;
    let mut writer = client::<Zeo>(&cluster, 0).await;
    writer.create(0, value(0)).await.expect("acknowledged");
    let mut tids = vec![
        writer
            .commit(1, None, value(1))
            .await
            .expect("acknowledged"),
    ];
    let (held, traffic) = stop_behind_proxy(&mut cluster, u64::MAX).await;
    for n in 1..=16 {
        let committed = writer.commit(1, tids.last().copied(), large_value(n)).await;
        tids.push(committed.expect("acknowledged"));
    }
    writer.create(2, value(2)).await.expect("acknowledged");
    wait_released(&cluster, held).await;

    cluster.start_node(2).await.expect("restart");
    catch_up(&cluster, 2).await;
    let sent = traffic.bytes.load(Ordering::SeqCst);
    assert!((MIB..2 * MIB).contains(&sent), "{sent} bytes were sent");
    let reported = cluster.wait(2, "a hole", |report| report.has_holes).await;
    reported.expect("the node reports its hole");

    // The node can lead, and keeps its hole across a restart.
    cluster.kill(2).expect("the node is running");
    cluster.route_through(2, None).await.expect("push");
    cluster.start_node(2).await.expect("restart");
    cluster.pair_with(2).await.expect("the node is in sync");
    cluster.kill(0).expect("the node is running");
    take_over(&mut cluster, 2, 1).await;
    let mut writer = client::<Zeo>(&cluster, 2).await;
    for (key, expected) in [(0, value(0)), (1, large_value(16)), (2, value(2))] {
        assert!(
            writer.read(key).await.expect("readable") == Some(expected),
            "key {key}"
        );
    }
    let skipped = writer
        .0
        .load_before(Oid(1), tids[8])
        .await
        .expect("the request succeeds");
    assert!(
        skipped.is_none(),
        "an older revision was returned for a time inside the hole"
    );
    assert_eq!(
        writer.0.history(Oid(1), 20).await.expect("readable"),
        [tids[16]]
    );
    let committed = writer.commit(1, Some(tids[16]), value(17)).await;
    committed.expect("acknowledged");
}
