//! The standby's host loses power. Writes pause only until a replica has replaced the standby.

use standby_e2e::error::Result;
use standby_e2e::faults::host_of;

use crate::runner::TestEnv;

pub async fn run(env: &TestEnv) -> Result<()> {
    let mut fixture = env.fixture().await?;
    fixture.mark_fault();
    host_of(&env.cluster, &fixture.standby)?.power_off().await?;
    fixture.wait_for_writes("standby's host down").await?;
    fixture.expect_same_primary().await?;
    fixture.finish().await.map(drop)
}
