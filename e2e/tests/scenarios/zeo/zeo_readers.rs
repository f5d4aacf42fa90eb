//! `read_only` and `read_only_fallback` clients on the read-only Service follow the primary's
//! commits, and keep their connections when their replica is promoted.

use kube::ResourceExt;
use standby_e2e::error::{Result, ensure};
use standby_e2e::load::zeo::{BankLoad, Role, ServerSync};

use crate::runner::TestEnv;

pub async fn run(env: &TestEnv) -> Result<()> {
    let mut fixture = env.bank(ServerSync::Some).await?;
    // The read-only Service of a three-node cluster has this node as its only endpoint.
    let replica = fixture.db.replica().await?.name_any();
    let before = connections(&fixture.load, "before the promotion").await?;

    fixture.mark_fault();
    fixture
        .db
        .request_switchover(&replica, fixture.epoch())
        .await?;
    fixture.wait_for_primary(Some(&replica)).await?;
    fixture.wait_for_writes("switchover to the replica").await?;
    fixture.reset_baseline().await?;
    let after = connections(&fixture.load, "after the promotion").await?;
    ensure(after == before, || {
        format!("readers reconnected: connections {before:?}, then {after:?}")
    })?;
    fixture.finish().await.map(drop)
}

/// Waits until both readers see a new notice while connected read-only, and identifies their
/// connections.
async fn connections(load: &BankLoad, notice: &str) -> Result<Vec<u64>> {
    load.post_notice(notice).await?;
    let readers = [Role::ReadOnly, Role::Fallback];
    let reads = load
        .wait_for_reads(&readers, |read| {
            read.read_only && read.state.notice == notice
        })
        .await?;
    Ok(reads.iter().map(|read| read.connection).collect())
}
