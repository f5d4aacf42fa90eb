//! The primary's host loses packets. It is switched over, and does not become the standby.

use standby_e2e::error::Result;
use standby_e2e::faults::Degradation;

use crate::runner::TestEnv;
use crate::support::slow_nodes::expect_switchover;

pub async fn run(env: &TestEnv) -> Result<()> {
    expect_switchover(env, Degradation::PacketLoss, "of the packets").await
}
