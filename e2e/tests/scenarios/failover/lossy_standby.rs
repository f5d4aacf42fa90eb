//! The standby's host loses packets, and the replica takes its role.

use standby_e2e::error::Result;
use standby_e2e::faults::Degradation;
use standby_e2e::interface::Interface;

use crate::runner::TestEnv;
use crate::support::slow_nodes::{expect_replacement, with_one_writer};

pub async fn run(env: &TestEnv) -> Result<()> {
    let fixture = with_one_writer(env).await?;
    // A standby keeps its role unless its losses cost an eighth of the time. The Python writer
    // sends too few packets for a loss of 5% to cost that much reliably.
    let loss = match env.interface {
        Interface::Etcd => Degradation::PacketLoss,
        Interface::Zeo => Degradation::HeavyPacketLoss,
    };
    let fault = expect_replacement(&fixture, &fixture.standby, loss).await?;
    fixture.expect_same_primary().await?;
    fault.undo();
    fixture.finish().await.map(drop)
}
