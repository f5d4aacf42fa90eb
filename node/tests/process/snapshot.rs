//! A node that falls behind the retained log resyncs from a snapshot, even if either side is killed
//! during the transfer.

use etcd_client::Client;
use standby_control::v1::ScrubConfig;
use standby_testkit::LoopbackCluster;

use crate::support::{SMALL_SEGMENTS, catch_up, client, start_with, take_over};
use crate::workload::Workload;

/// Enough data to trigger a checkpoint, which releases the log.
const PUTS: u64 = 72;
const VALUE_BYTES: usize = 1 << 20;

/// Makes the primary release its log as early as possible.
pub const SHORT_LOG: [&str; 2] = ["--log-retain-bytes=1048576", SMALL_SEGMENTS];

for_each_interface!(
    lagging_node_resyncs_even_if_killed_mid_snapshot,
    new_primary_resends_a_snapshot_whose_sender_was_killed,
);

pub fn large_value(n: u64) -> Vec<u8> {
    vec![u8::try_from(n % 251).expect("fits a u8"); VALUE_BYTES]
}

/// A cluster whose primary released its log past the end of node 2's while node 2 was down.
async fn far_behind<W: Workload>() -> LoopbackCluster {
    let mut cluster = start_with::<W>(3, &SHORT_LOG).await;
    let mut first = client::<W>(&cluster, 0).await;
    first.create(0, large_value(0)).await.expect("acknowledged");
    let commit = catch_up(&cluster, 2).await;
    cluster.kill(2).expect("the node is running");
    for n in 1..=PUTS {
        first.create(n, large_value(n)).await.expect("acknowledged");
    }
    wait_released(&cluster, commit).await;
    cluster
}

/// Waits until a node that has the entries up to `index` cannot catch up from node 0's log.
pub async fn wait_released(cluster: &LoopbackCluster, index: u64) {
    let released = cluster.wait(0, "a released log", |report| report.log_first > index + 2);
    released.await.expect("the log is released");
}

/// Waits until the primary is sending node 2 a snapshot.
async fn in_snapshot(cluster: &LoopbackCluster) {
    let is_resyncing = |report: &standby_control::v1::Report| {
        let mut peers = report.peers.iter();
        peers.any(|peer| {
            peer.in_snapshot && peer.node.as_ref().is_some_and(|node| node.name == "node-2")
        })
    };
    let waited = cluster.wait(0, "a snapshot", is_resyncing).await;
    waited.expect("a snapshot is sent");
}

async fn assert_all_keys<W: Workload>(cluster: &LoopbackCluster, at: usize) {
    let last = client::<W>(cluster, at).await.read(PUTS).await;
    assert!(last.expect("readable").is_some());
    let found = W::contents(cluster.node(at)).await.expect("readable");
    assert!(
        found
            .into_iter()
            .eq((0..=PUTS).map(|n| (n, large_value(n))))
    );
}

async fn lagging_node_resyncs_even_if_killed_mid_snapshot<W: Workload>() {
    let mut cluster = far_behind::<W>().await;
    let scrub = ScrubConfig {
        requests: vec!["during the resync".into()],
        ..ScrubConfig::default()
    };
    cluster.configure_scrub(scrub).await.expect("push");
    cluster.start_node(2).await.expect("restart");
    in_snapshot(&cluster).await;
    cluster.kill(2).expect("the node is running");
    cluster
        .start_node(2)
        .await
        .expect("restart after a partial restore");
    in_snapshot(&cluster).await;
    let paired = cluster.pair_with(2).await;
    paired.unwrap_or_else(|error| panic!("{error}; node-2: {}", cluster.node(2).log_tail()));
    cluster.kill(0).expect("the node is running");
    take_over(&mut cluster, 2, 1).await;
    assert_all_keys::<W>(&cluster, 2).await;
    cluster.scrub("after it", u64::MAX).await.expect("scrub");
    for at in 0..3 {
        let log = cluster.node(at).log();
        assert!(!log.contains("the scrub found"), "{log}");
    }
}

async fn new_primary_resends_a_snapshot_whose_sender_was_killed<W: Workload>() {
    let mut cluster = far_behind::<W>().await;
    cluster.start_node(2).await.expect("restart");
    in_snapshot(&cluster).await;
    cluster.kill(0).expect("the node is running");
    cluster.promote(1, true).await.expect("promote");
    let paired = cluster.pair_with(2).await;
    paired.unwrap_or_else(|error| panic!("{error}; node-2: {}", cluster.node(2).log_tail()));
    cluster.wait_serving(1).await.expect("the primary serves");
    assert_all_keys::<W>(&cluster, 1).await;
    cluster.kill(1).expect("the node is running");
    cluster.start_node(0).await.expect("restart");
    take_over(&mut cluster, 2, 0).await;
    assert_all_keys::<W>(&cluster, 2).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "writes 640 MiB to each of three nodes"]
async fn a_node_with_a_large_state_returns_from_the_log_beyond_the_normal_retention() {
    let mut cluster = start_with::<Client>(3, &SHORT_LOG).await;
    let mut writer = client::<Client>(&cluster, 0).await;
    let mut write_mib = async |keys: std::ops::Range<u64>| {
        for key in keys {
            writer
                .create(key, vec![7; 1 << 20])
                .await
                .expect("acknowledged");
        }
    };
    write_mib(0..400).await;
    let last = catch_up(&cluster, 2).await;
    cluster.kill(2).expect("the node is running");
    write_mib(400..560).await;
    let first = cluster.fresh_report(0).await.expect("a report").log_first;
    assert!((2..=last).contains(&first), "{first}, {last}");
    cluster.start_node(2).await.expect("restart");
    catch_up(&cluster, 2).await;
    assert!(
        cluster.node(2).data_dir().join("engine/2").exists(),
        "no resync"
    );
    write_mib(560..640).await;
    let released = cluster.wait(0, "a released log", |report| report.log_first > last);
    released.await.expect("the allowance ends");
}
