//! Writers use all of the machine, and no role moves.

use standby_e2e::error::{Result, ensure};
use standby_e2e::fixture::Fixture;
use standby_e2e::interface::Interface;
use standby_e2e::load::checked::CheckedWorkload;
use standby_e2e::load::zeo::BankLoad;
use standby_workload::{Load, Plan, Workload, now_us};

use crate::runner::TestEnv;
use crate::support::slow_nodes::{DURATION_US, expect_no_move, expect_same_view};

pub async fn run(env: &TestEnv) -> Result<()> {
    let db = env.database("db").await?;
    if env.interface == Interface::Zeo {
        let load = BankLoad::start_without_pauses(&db, usize::MAX).await?;
        let fixture = Fixture::with_load(db, Box::new(load) as Box<dyn CheckedWorkload>).await?;
        expect_no_move(&fixture, "saturated").await?;
        return fixture.finish().await.map(drop);
    }
    let before = db.status().await?;
    let plan = Plan {
        writers: 100,
        pause_ms: 0,
        long_timeouts: true,
        value_bytes: 512,
        ..Plan::new(db.target().await?, "busy")
    };
    let writers = Workload::start(plan).await?;
    let end_us = now_us() + DURATION_US;
    while now_us() < end_us {
        writers.wait_for_acks(1_000).await?;
    }
    let (_, verdict) = writers.finish().await?;
    ensure(verdict.is_clean(), || format!("{:?}", verdict.examples))?;
    expect_same_view(&db, &before).await
}
