//! A replica that is partitioned, has a hung or slow disk, or is stopped loses its member port, so that
//! it keeps no request waiting. It gets its clients back once it has recovered.

use std::time::Duration;

use standby_e2e::database::NODE_CONTAINER;
use standby_e2e::error::Result;
use standby_e2e::faults::{self, Throttle};

use crate::runner::TestEnv;
use crate::support::relays::Relayed;

pub const TIMEOUT: Duration = Duration::from_mins(8);
const PAUSE_MAX: Duration = Duration::from_secs(3);
const BOUND: &str = "standby_relay_bound_member_ports";

pub async fn run(env: &TestEnv) -> Result<()> {
    let relayed = Relayed::start(env).await?;
    let cluster = &env.cluster;
    let db = &relayed.db;
    let replica = db.replica().await?;
    let pvc = db.pvc(&replica).await?;
    let others = [db.primary().await?, db.standby().await?];

    let limit = Throttle::WritesPerSecond(10);
    let slow_down = async || faults::throttle(cluster, (&replica, NODE_CONTAINER), &pvc, limit);
    expect_eviction(&relayed, "slow disk", slow_down).await?;
    let partition = async || faults::isolate(cluster, &replica, &others).await;
    expect_eviction(&relayed, "partitioned", partition).await?;
    let freeze = async || faults::freeze(cluster, &replica, &pvc).await;
    expect_eviction(&relayed, "hung disk", freeze).await?;
    let stop = async || faults::stop_container(cluster, &replica, NODE_CONTAINER);
    expect_eviction(&relayed, "stopped", stop).await?;
    relayed.client.finish(&relayed.db).await
}

/// Waits until the client uses all three nodes, and then injects `fault` until one has lost its port.
async fn expect_eviction<Guard>(
    relayed: &Relayed<'_>,
    title: &str,
    fault: impl AsyncFnOnce() -> Result<Guard>,
) -> Result<()> {
    for (series, wanted) in [(BOUND, 3), ("standby_relay_held_connections", 0)] {
        relayed
            .wait_for_metric(series, |count| count == wanted)
            .await?;
    }
    let evict = async || {
        let guard = fault().await?;
        relayed.wait_for_metric(BOUND, |count| count == 2).await?;
        Ok(guard)
    };
    (relayed.client)
        .expect_pause_below(PAUSE_MAX, title, evict)
        .await
        .map(drop)
}
