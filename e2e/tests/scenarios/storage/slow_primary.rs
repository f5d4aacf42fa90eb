//! The primary's disk becomes slow. It is switched over, and does not become the standby.

use standby_e2e::error::Result;
use standby_e2e::faults::Degradation;

use crate::runner::TestEnv;
use crate::support::slow_nodes::expect_replacement;

pub async fn run(env: &TestEnv) -> Result<()> {
    let fixture = env.fixture().await?;
    let fault = expect_replacement(&fixture, &fixture.primary, Degradation::SlowDisk).await?;
    fixture.wait_for_switchover().await?;
    fault.undo();
    fixture.finish().await.map(drop)
}
