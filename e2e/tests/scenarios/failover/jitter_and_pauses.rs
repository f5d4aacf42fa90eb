//! A slow primary is not failed over: up to 300 ms of network jitter, 500 ms process pauses, and a
//! limit of 20% of a CPU.

use std::time::Duration;

use standby_e2e::database::NODE_CONTAINER;
use standby_e2e::error::Result;
use standby_e2e::faults::{self, Delay, host_of};

use crate::runner::TestEnv;

const DURATION_US: i64 = 10_000_000;
const PAUSE: Duration = Duration::from_millis(500);
const PAUSES: usize = 5;
const CPU_LIMIT_MILLICORES: u64 = 200;
/// Allows for one pause or a few throttled CPU periods.
const GAP_MAX_MS: f64 = 3_000.0;
/// A put is delayed four times, by 600 ms on average, and times out after 500 ms, so most puts
/// fail.
const JITTER_GAP_MAX_MS: f64 = 15_000.0;

pub async fn run(env: &TestEnv) -> Result<()> {
    let cluster = &env.cluster;
    let mut fixture = env.fixture().await?;
    let host = host_of(cluster, &fixture.primary)?;
    let delay = Delay {
        min: Duration::ZERO,
        max: Duration::from_millis(300),
    };
    let jitter = faults::delay_packets(cluster, host.name, delay).await?;
    fixture
        .expect_steady_writes("jitter", DURATION_US, JITTER_GAP_MAX_MS)
        .await?;
    fixture.expect_same_primary().await?;
    jitter.undo();

    fixture.reset_baseline().await?;
    for _ in 0..PAUSES {
        let stopped = faults::stop_container(cluster, &fixture.primary, NODE_CONTAINER)?;
        tokio::time::sleep(PAUSE).await;
        stopped.undo();
        fixture.load.wait_for_acks(50).await?;
    }
    fixture.wait_for_writes("pauses of 500 ms").await?;
    fixture.expect_same_primary().await?;

    fixture.reset_baseline().await?;
    let starved = faults::starve(
        cluster,
        &fixture.primary,
        NODE_CONTAINER,
        CPU_LIMIT_MILLICORES,
    )?;
    fixture
        .expect_steady_writes("20% of a CPU", DURATION_US, GAP_MAX_MS)
        .await?;
    fixture.expect_same_primary().await?;
    starved.undo();
    fixture.finish().await.map(drop)
}
