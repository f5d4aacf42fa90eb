//! Every disk is equally slow, so no role moves.

use standby_e2e::error::{Result, ensure};
use standby_e2e::faults::Degradation;

use crate::runner::TestEnv;

/// Longer than a slow primary keeps its role.
const DURATION_US: i64 = 35_000_000;
/// Below the threshold at which writes count as stuck.
const GAP_MAX_MS: f64 = 3_000.0;

pub async fn run(env: &TestEnv) -> Result<()> {
    let fixture = env.fixture().await?;
    let mut faults = Vec::new();
    for pod in [
        &fixture.db.replica().await?,
        &fixture.primary,
        &fixture.standby,
    ] {
        faults.push(Degradation::SlowDisk.inject(&env.cluster, pod).await?);
    }
    fixture
        .expect_steady_writes("all disks slow", DURATION_US, GAP_MAX_MS)
        .await?;
    let status = fixture.db.status().await?;
    ensure(status.epoch == fixture.before.epoch, || {
        format!("the view changed: {status:?}")
    })?;
    drop(faults);
    fixture.finish().await.map(drop)
}
