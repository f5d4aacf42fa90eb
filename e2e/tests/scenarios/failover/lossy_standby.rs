//! The standby's host loses packets, and the replica takes its role.

use standby_e2e::error::Result;
use standby_e2e::faults::Degradation;

use crate::runner::TestEnv;
use crate::support::slow_nodes::{expect_replacement, with_one_writer};

pub async fn run(env: &TestEnv) -> Result<()> {
    let fixture = with_one_writer(env).await?;
    let fault = expect_replacement(&fixture, &fixture.standby, Degradation::PacketLoss).await?;
    fixture.expect_same_primary().await?;
    fault.undo();
    fixture.finish().await.map(drop)
}
