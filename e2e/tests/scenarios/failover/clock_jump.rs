//! The wall clocks of the primary, the standby and the operator leader jump by hours in both
//! directions. Writes are unaffected, and a failover still works.

use jiff::Timestamp;
use kube::ResourceExt;
use standby_e2e::database::NODE_CONTAINER;
use standby_e2e::error::{Result, ensure};
use standby_e2e::faults;
use standby_e2e::fixture::Fixture;
use standby_e2e::operator::{OPERATOR_CONTAINER, operator_leader};

use crate::runner::TestEnv;

const HOURS: i32 = 3_600;
const DURATION_US: i64 = 8_000_000;
const GAP_MAX_MS: f64 = 1_000.0;

pub async fn run(env: &TestEnv) -> Result<()> {
    let cluster = &env.cluster;
    let mut fixture = env.fixture().await?;
    let leader = operator_leader(cluster).await?;
    let jumps = [
        faults::jump_clock(cluster, &fixture.primary, NODE_CONTAINER, 5 * HOURS)?,
        faults::jump_clock(cluster, &fixture.standby, NODE_CONTAINER, -7 * HOURS)?,
        faults::jump_clock(cluster, &leader, OPERATOR_CONTAINER, 3 * HOURS)?,
    ];
    fixture.mark_fault();
    let title = "clock jumps";
    fixture
        .expect_steady_writes(title, DURATION_US, GAP_MAX_MS)
        .await?;
    fixture.expect_same_primary().await?;

    fixture.mark_fault();
    faults::kill_container(cluster, &fixture.primary, NODE_CONTAINER)?;
    fixture
        .wait_for_writes("failover with skewed clocks")
        .await?;
    expect_skewed_log_timestamps(&fixture).await?;
    drop(jumps);
    fixture.finish().await.map(drop)
}

/// Checks that the fault took effect: the newly promoted standby logs timestamps from hours ago.
async fn expect_skewed_log_timestamps(fixture: &Fixture<'_>) -> Result<()> {
    let db = &fixture.db;
    let pod = fixture.standby.name_any();
    let last = ["logs", &pod, "--tail=1", "-n", &db.namespace];
    let line = db.cluster.api.kubectl(&last).await?;
    let entry: Option<serde_json::Value> = serde_json::from_str(&line).ok();
    let at = entry.and_then(|entry| entry["timestamp"].as_str()?.parse::<Timestamp>().ok());
    let behind = at.map(|at| Timestamp::now().duration_since(at).as_hours());
    ensure(behind == Some(7), || {
        format!("{pod} is not seven hours behind: {line}")
    })
}
