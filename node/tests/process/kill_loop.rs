//! Replaces the primary repeatedly under concurrent writers, and pauses it past its lease. Every
//! acknowledged write survives exactly once, and no read is stale.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use standby_testkit::{LoopbackCluster, Polling};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::support::{catch_up, client, start, start_with, take_over, value};
use crate::workload::Workload;

const WRITERS: usize = 4;
const KILLS: usize = 20;
const SWITCHOVERS: usize = 4;
/// Writes that must be acknowledged between two faults.
const WRITES_PER_ROUND: usize = 20;
/// Timeout for one write attempt.
const ATTEMPT: Duration = Duration::from_secs(1);
const RECONNECT_PAUSE: Duration = Duration::from_millis(2);

for_each_interface!(
    twenty_primary_kills_lose_and_duplicate_nothing,
    switchovers_lose_and_duplicate_nothing,
    primary_paused_past_its_lease_serves_no_write_or_stale_read,
);

#[derive(Default)]
struct Shared {
    addresses: Vec<String>,
    primary: AtomicUsize,
    stop: AtomicBool,
    next_key: AtomicU64,
    acknowledged: AtomicUsize,
}

/// Writes unique keys, once each, to the current primary. Returns the acknowledged ones.
async fn write<W: Workload>(shared: Arc<Shared>) -> Vec<u64> {
    let mut acknowledged = Vec::new();
    let mut connected: Option<(usize, W)> = None;
    while !shared.stop.load(Ordering::SeqCst) {
        let primary = shared.primary.load(Ordering::SeqCst);
        let client = match connected.take() {
            Some((at, client)) if at == primary => Ok(Ok(client)),
            _ => timeout(ATTEMPT, W::connect_to(&shared.addresses[primary])).await,
        };
        let Ok(Ok(mut client)) = client else {
            sleep(RECONNECT_PAUSE).await;
            continue;
        };
        let key = shared.next_key.fetch_add(1, Ordering::SeqCst);
        if let Ok(Ok(())) = timeout(ATTEMPT, client.create(key, value(key))).await {
            acknowledged.push(key);
            shared.acknowledged.fetch_add(1, Ordering::SeqCst);
            connected = Some((primary, client));
        }
    }
    acknowledged
}

/// Concurrent writers that follow the primary.
struct Writers {
    shared: Arc<Shared>,
    tasks: JoinSet<Vec<u64>>,
}

impl Writers {
    fn start<W: Workload>(cluster: &LoopbackCluster) -> Self {
        let shared = Arc::new(Shared {
            addresses: (0..3).map(|at| cluster.node(at).client_address()).collect(),
            ..Shared::default()
        });
        let tasks = (0..WRITERS)
            .map(|_| write::<W>(Arc::clone(&shared)))
            .collect();
        Self { shared, tasks }
    }

    fn follow(&self, primary: usize) {
        self.shared.primary.store(primary, Ordering::SeqCst);
    }

    /// Waits until a round of further writes has been acknowledged.
    async fn progress(&self) {
        let acknowledged = || self.shared.acknowledged.load(Ordering::SeqCst);
        let goal = acknowledged() + WRITES_PER_ROUND;
        let reached = Polling::new(Duration::from_secs(30), 2)
            .until("a round of writes", async || acknowledged() >= goal);
        reached.await.expect("writers make progress");
    }

    /// Stops after one more round, and asserts that every node has every acknowledged write.
    async fn verify<W: Workload>(self, cluster: &LoopbackCluster) {
        self.progress().await;
        self.shared.stop.store(true, Ordering::SeqCst);
        let acknowledged = self.tasks.join_all().await.concat();
        for at in 0..3 {
            catch_up(cluster, at).await;
            let found = W::contents(cluster.node(at)).await.expect("readable");
            for key in &acknowledged {
                assert_eq!(
                    found.get(key),
                    Some(&value(*key)),
                    "node-{at} lost key {key}"
                );
            }
        }
    }
}

async fn twenty_primary_kills_lose_and_duplicate_nothing<W: Workload>() {
    let mut cluster = start::<W>(3).await;
    let writers = Writers::start::<W>(&cluster);
    let mut primary = 0;
    let mut standby = 1;
    let mut spare = 2;
    for kill in 0..KILLS {
        writers.progress().await;
        cluster.kill(primary).expect("the node is running");
        take_over(&mut cluster, standby, spare).await;
        writers.follow(standby);
        cluster.start_node(primary).await.expect("restart");
        // Sometimes the killed node becomes the next standby, with whatever log tail it has.
        if kill % 3 == 0 {
            let paired = cluster.pair_with(primary).await;
            paired.expect("the old primary catches up");
            let serving = cluster.wait_serving(standby).await;
            serving.expect("the primary serves");
            (primary, standby) = (standby, primary);
        } else {
            (primary, standby, spare) = (standby, spare, primary);
        }
    }
    writers.verify::<W>(&cluster).await;
}

async fn switchovers_lose_and_duplicate_nothing<W: Workload>() {
    let mut cluster = start::<W>(3).await;
    let writers = Writers::start::<W>(&cluster);
    for round in 0..SWITCHOVERS {
        let primary = round % 2;
        let standby = (round + 1) % 2;
        writers.progress().await;
        cluster.step_down(primary).await.expect("step down");
        take_over(&mut cluster, standby, primary).await;
        writers.follow(standby);
    }
    writers.verify::<W>(&cluster).await;
}

async fn primary_paused_past_its_lease_serves_no_write_or_stale_read<W: Workload>() {
    for flags in [&[][..], &["--reads=leased"]] {
        pause_primary::<W>(start_with::<W>(3, flags).await).await;
    }
}

async fn pause_primary<W: Workload>(mut cluster: LoopbackCluster) {
    let mut writer = client::<W>(&cluster, 0).await;
    let mut reader = client::<W>(&cluster, 0).await;
    writer.create(0, value(0)).await.expect("acknowledged");
    assert_eq!(reader.read(0).await.expect("readable"), Some(value(0)));
    cluster.pause(0).expect("the node is running");
    // A paused process answers these requests when it resumes.
    let late_write = tokio::spawn(async move { writer.create(1, b"old".to_vec()).await });
    let late_read = tokio::spawn(async move { reader.read(1).await });
    let promoted = cluster.promote(1, false).await;
    promoted.expect("promote the standby");
    cluster.pair_with(2).await.expect("the replica catches up");
    cluster.wait_serving(1).await.expect("the primary serves");
    let mut new = client::<W>(&cluster, 1).await;
    new.create(1, value(1)).await.expect("acknowledged");
    cluster.resume(0).expect("resume");
    assert!(
        late_write.await.expect("no panic").is_err(),
        "the deposed primary acknowledged a write"
    );
    if let Ok(answer) = late_read.await.expect("no panic") {
        assert_eq!(
            answer,
            Some(value(1)),
            "the deposed primary answered a stale read"
        );
    }
    cluster
        .wait(0, "the new view", |report| {
            report.view.as_ref().is_some_and(|view| view.epoch >= 4)
        })
        .await
        .expect("the old primary learns the new view");
    assert_eq!(new.read(1).await.expect("readable"), Some(value(1)));
}
