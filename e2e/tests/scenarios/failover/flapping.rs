//! Primaries repeatedly become unresponsive. A pause below the configured threshold is tolerated,
//! and a longer one causes a failover. The next failover is throttled for a while and then proceeds
//! automatically.

use standby_api::reasons::Phase;
use standby_e2e::database::{NODE_CONTAINER, manifest};
use standby_e2e::error::Result;
use standby_e2e::faults;

use crate::runner::TestEnv;

const SETTINGS: &str = "  failover: {detection: {silenceMinMs: 4000}, limit: {count: 1}}\n";
/// Twice the default silence threshold.
const TOLERATED_PAUSE_US: i64 = 2_000_000;

pub async fn run(env: &TestEnv) -> Result<()> {
    let cluster = &env.cluster;
    let mut fixture = env.fixture_with(&(manifest("db") + SETTINGS)).await?;
    fixture.load.tolerate_stopped_server().await?;
    let stopped = faults::stop_container(cluster, &fixture.primary, NODE_CONTAINER)?;
    fixture.wait_for_write_stall(TOLERATED_PAUSE_US).await?;
    stopped.undo();
    fixture.wait_for_writes("pause below the threshold").await?;
    fixture.expect_same_primary().await?;
    for (title, throttled) in [
        ("pause above the threshold", false),
        ("throttled failover", true),
    ] {
        fixture.reset_baseline().await?;
        let stopped = faults::stop_container(cluster, &fixture.primary, NODE_CONTAINER)?;
        if throttled {
            fixture
                .db
                .wait_for_condition("Available", Phase::FailoverThrottled)
                .await?;
        }
        fixture.wait_for_failover().await?;
        fixture.wait_for_writes(title).await?;
        stopped.undo();
    }
    fixture.finish().await.map(drop)
}
