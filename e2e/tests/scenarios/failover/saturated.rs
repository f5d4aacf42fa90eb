//! Writers use all of the machine, and no role moves.

use standby_e2e::error::{Result, ensure};
use standby_workload::{Plan, Workload};

use crate::runner::TestEnv;
use crate::support::slow_nodes::expect_no_move;

pub async fn run(env: &TestEnv) -> Result<()> {
    let fixture = env.fixture().await?;
    let plan = Plan {
        writers: 100,
        pause_ms: 0,
        long_timeouts: true,
        value_bytes: 512,
        ..Plan::new(fixture.db.target().await?, "busy")
    };
    let writers = Workload::start(plan).await?;
    expect_no_move(&fixture, "saturated").await?;
    let (_, verdict) = writers.finish().await?;
    ensure(verdict.is_clean(), || format!("{:?}", verdict.examples))?;
    fixture.finish().await.map(drop)
}
