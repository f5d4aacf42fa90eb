//! The standby's host loses power. Writes pause only until a replica has replaced the standby.

use standby_e2e::error::Result;
use standby_e2e::faults::host_of;
use standby_e2e::operator::operator_leader;

use crate::runner::TestEnv;

pub async fn run(env: &TestEnv) -> Result<()> {
    let mut fixture = env.fixture().await?;
    let host = host_of(&env.cluster, &fixture.standby)?;
    let leader = operator_leader(&env.cluster).await?;
    let fault = if host_of(&env.cluster, &leader)?.name == host.name {
        "host of the standby and the operator leader down"
    } else {
        "standby's host down"
    };
    fixture.mark_fault();
    host.power_off().await?;
    fixture.wait_for_writes(fault).await?;
    fixture.expect_same_primary().await?;
    fixture.finish().await.map(drop)
}
