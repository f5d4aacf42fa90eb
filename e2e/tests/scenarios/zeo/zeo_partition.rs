//! The primary is partitioned from the other nodes and the operators, but not from its ZEO clients.
//! It never learns of its successor, so it must disconnect them by itself: they have no timeout.

use standby_e2e::error::Result;
use standby_e2e::faults;
use standby_e2e::load::zeo::{Role, ServerSync};
use standby_e2e::operator::operator_pods;

use crate::runner::TestEnv;

pub async fn run(env: &TestEnv) -> Result<()> {
    let cluster = &env.cluster;
    let mut fixture = env.bank(ServerSync::Some).await?;
    let mut others = operator_pods(cluster).await?;
    others.push(fixture.standby.clone());
    others.push(fixture.db.replica().await?);
    fixture.mark_fault();
    let partitions = faults::isolate(cluster, &fixture.primary, &others).await?;
    fixture.wait_for_failover().await?;
    fixture.wait_for_writes("primary isolated").await?;
    let notice = "written during the partition";
    fixture.load.post_notice(notice).await?;
    fixture
        .load
        .wait_for_reads(&Role::ALL, |read| read.state.notice == notice)
        .await?;
    drop(partitions);
    fixture.finish().await.map(drop)
}
