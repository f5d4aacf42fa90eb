//! The standby's host loses packets, and the replica takes its role.

use standby_e2e::error::Result;
use standby_e2e::faults::Degradation;
use standby_e2e::fixture::Fixture;
use standby_e2e::interface::Interface;
use standby_e2e::load::checked::CheckedWorkload;
use standby_e2e::load::etcd::CheckedLoad;
use standby_e2e::load::zeo::BankLoad;

use crate::runner::TestEnv;
use crate::support::slow_nodes::expect_replacement;

pub async fn run(env: &TestEnv) -> Result<()> {
    let db = env.database("db").await?;
    // With concurrent writers, the next packet reveals a loss at once, and little time is lost.
    let load: Box<dyn CheckedWorkload> = match env.interface {
        Interface::Etcd => {
            let mut load = CheckedLoad::start(&db).await?;
            load.use_single_client().await;
            Box::new(load)
        }
        Interface::Zeo => Box::new(BankLoad::start_without_pauses(&db, 1).await?),
    };
    let fixture = Fixture::with_load(db, load).await?;
    let fault = expect_replacement(&fixture, &fixture.standby, Degradation::PacketLoss).await?;
    fixture.expect_same_primary().await?;
    fault.undo();
    fixture.finish().await.map(drop)
}
