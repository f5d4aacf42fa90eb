//! A slow standby that no node can replace is still named in the status.

use standby_e2e::database::manifest;
use standby_e2e::error::Result;
use standby_e2e::faults::Degradation;

use crate::runner::TestEnv;
use crate::support::slow_nodes::wait_until_named;

pub async fn run(env: &TestEnv) -> Result<()> {
    let fixture = env
        .fixture_with(&manifest("db").replace("instances: 3", "instances: 2"))
        .await?;
    let fault = Degradation::SlowDisk
        .inject(&env.cluster, &fixture.standby)
        .await?;
    wait_until_named(&fixture.db, "SlowNodes", &fixture.standby).await?;
    fixture.expect_same_primary().await?;
    fault.undo();
    fixture.finish().await.map(drop)
}
