//! Every round trip takes far longer than a write to disk, so no role moves.

use std::time::Duration;

use standby_e2e::cluster::layout::HOSTS;
use standby_e2e::error::Result;
use standby_e2e::faults::{Delay, delay_packets};

use crate::runner::TestEnv;
use crate::support::slow_nodes::expect_no_move;

const DELAY: Delay = Delay {
    min: Duration::from_millis(15),
    max: Duration::from_millis(17),
};

pub async fn run(env: &TestEnv) -> Result<()> {
    let mut faults = Vec::new();
    for host in HOSTS {
        faults.push(delay_packets(&env.cluster, host, DELAY).await?);
    }
    let fixture = env.fixture().await?;
    expect_no_move(&fixture, "distant nodes").await?;
    drop(faults);
    fixture.finish().await.map(drop)
}
