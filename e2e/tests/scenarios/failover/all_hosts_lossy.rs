//! Every host loses packets, which is reported and does not move the primary.

use standby_e2e::error::Result;
use standby_e2e::faults::Degradation;

use crate::runner::TestEnv;
use crate::support::slow_nodes::expect_report_only;

pub async fn run(env: &TestEnv) -> Result<()> {
    Box::pin(expect_report_only(
        env,
        Degradation::PacketLoss,
        "no link between other nodes",
    ))
    .await
}
