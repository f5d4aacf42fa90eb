//! Every disk is equally slow, so no role moves.

use standby_e2e::error::Result;
use standby_e2e::faults::Degradation;

use crate::runner::TestEnv;
use crate::support::slow_nodes::expect_no_move;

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
    expect_no_move(&fixture, "all disks slow").await?;
    drop(faults);
    fixture.finish().await.map(drop)
}
