//! The standby's disk and then the primary's are throttled, with `replaceSlowNodes: false`. Writes
//! slow down but continue, and no role moves.

use std::time::{Duration, Instant};

use etcd_client::Client;
use k8s_openapi::api::core::v1::Pod;
use standby_e2e::database::{Database, KEEP_SLOW_NODES, NODE_CONTAINER, manifest};
use standby_e2e::error::{Result, ensure};
use standby_e2e::faults::{self, FaultGuard, Throttle};
use standby_e2e::interface::Interface;

use crate::runner::TestEnv;

const BYTES_PER_SECOND: u64 = 300_000;
const DURATION_US: i64 = 10_000_000;
/// Below the threshold at which writes count as stuck.
const GAP_MAX_MS: f64 = 3_000.0;

const PROBE_PUTS: u64 = 15;
const PROBE_VALUE_BYTES: u64 = 30_000;
/// Acknowledged writes are durable on both the primary and the standby (V1), so the probe needs at
/// least its size divided by the throttled rate. Half of that allows for the throttle's bursts.
const THROTTLED_PROBE_MIN: Duration =
    Duration::from_millis(PROBE_PUTS * PROBE_VALUE_BYTES * 1_000 / BYTES_PER_SECOND / 2);

pub async fn run(env: &TestEnv) -> Result<()> {
    let mut fixture = env
        .fixture_with(&(manifest("db") + KEEP_SLOW_NODES))
        .await?;
    for role in ["standby", "primary"] {
        let slow = throttle(&fixture.db, &pod_with_role(&fixture.db, role).await?).await?;
        let title = format!("{role}'s disk throttled");
        fixture
            .expect_steady_writes(&title, DURATION_US, GAP_MAX_MS)
            .await?;
        fixture.expect_same_primary().await?;
        slow.undo();
        fixture.reset_baseline().await?;
    }
    fixture.finish().await?;
    // The probe tests the fault itself, for which one interface is enough. It gets a new cluster,
    // because after 30 s the kernel writes back the load's data, which blocks a throttled disk.
    if env.interface == Interface::Etcd {
        let db = env
            .database_with(&(manifest("probe") + KEEP_SLOW_NODES))
            .await?;
        for role in ["standby", "primary"] {
            expect_throttle_limits_writes(&db, role).await?;
        }
    }
    Ok(())
}

/// Checks that the probe is slower than [`THROTTLED_PROBE_MIN`] with the throttle, and only then.
async fn expect_throttle_limits_writes(db: &Database<'_>, role: &str) -> Result<()> {
    let mut client = db.target().await?.long_timeout_client().await?;
    // The best of three, so that one hiccup of a busy machine does not fail the control.
    let mut unthrottled = Duration::MAX;
    for _ in 0..3 {
        unthrottled = unthrottled.min(probe(&mut client).await?);
        if unthrottled < THROTTLED_PROBE_MIN {
            break;
        }
    }
    let slow = throttle(db, &pod_with_role(db, role).await?).await?;
    let throttled = probe(&mut client).await?;
    slow.undo();
    let times = format!("{throttled:?} with the {role}'s disk throttled, {unthrottled:?} without");
    eprintln!("       the probe took {times}");
    ensure(
        unthrottled < THROTTLED_PROBE_MIN && throttled >= THROTTLED_PROBE_MIN,
        || format!("the probe took {times}; only the first should exceed {THROTTLED_PROBE_MIN:?}"),
    )
}

/// Times sequential puts of incompressible values.
async fn probe(client: &mut Client) -> Result<Duration> {
    let values: Vec<Vec<u8>> = (0..PROBE_PUTS)
        .map(|_| (0..PROBE_VALUE_BYTES).map(|_| rand::random()).collect())
        .collect();
    let start = Instant::now();
    for value in values {
        client.put("probe", value, None).await?;
    }
    Ok(start.elapsed())
}

async fn pod_with_role(db: &Database<'_>, role: &str) -> Result<Pod> {
    match role {
        "primary" => db.primary().await,
        _ => db.standby().await,
    }
}

async fn throttle(db: &Database<'_>, pod: &Pod) -> Result<FaultGuard> {
    let pvc = db.pvc(pod).await?;
    faults::throttle(
        db.cluster,
        (pod, NODE_CONTAINER),
        &pvc,
        Throttle::BytesPerSecond(BYTES_PER_SECOND),
    )
}
