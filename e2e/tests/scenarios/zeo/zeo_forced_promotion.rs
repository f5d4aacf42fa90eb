//! A lagging replica is promoted with data loss while ZEO clients have lost objects in memory and in
//! cache files. The clients drop their caches and continue by themselves.

use std::time::Duration;

use kube::ResourceExt;
use standby_e2e::error::{Result, ensure};
use standby_e2e::faults::{self, host_of};
use standby_e2e::limits::FAILOVER_TIMEOUT;
use standby_e2e::load::zeo::{self, Role, ServerSync, Violation};
use standby_e2e::operator::pin_operator_to;
use standby_workload::{Load, now_us};

use crate::runner::TestEnv;
use crate::support::forced_promotion;

/// Includes the minutes until the status offers the promotion.
pub const TIMEOUT: Duration = Duration::from_mins(8);
const LOST_WRITES: usize = 200;

pub async fn run(env: &TestEnv) -> Result<()> {
    let cluster = &env.cluster;
    let mut fixture = env.bank(ServerSync::All).await?;
    let replica = fixture.db.replica().await?;
    pin_operator_to(cluster, host_of(cluster, &replica)?.name).await?;
    fixture.reset_baseline().await?;
    let db = &fixture.db;
    let load = &fixture.load;

    // Once the replica has the notice, it also has every earlier commit.
    let replicated_us = now_us();
    load.post_notice("kept").await?;
    load.wait_for_reads(&Role::ALL, |read| read.state.notice == "kept")
        .await?;
    let partition = faults::partition_pods(cluster, &fixture.primary, &replica).await?;
    load.post_notice("lost").await?;
    let on_primary = [Role::Writer, Role::Restarting];
    load.wait_for_reads(&on_primary, |read| read.state.notice == "lost")
        .await?;
    load.wait_for_acks(LOST_WRITES).await?;
    db.wait_for_status(
        "the status to report the lag",
        FAILOVER_TIMEOUT,
        |now| match now.nodes.iter().filter_map(|row| row.lag).max() {
            Some(lag) if usize::try_from(lag).is_ok_and(|lag| lag >= LOST_WRITES) => Ok(()),
            lag => Err(format!("{lag:?}")),
        },
    )
    .await?;

    host_of(cluster, &fixture.primary)?.power_off().await?;
    host_of(cluster, &fixture.standby)?.power_off().await?;
    let gone_us = now_us();
    drop(partition);
    forced_promotion::promote(db, &fixture.primary, &replica.name_any()).await?;
    fixture.recover().await?;
    load.report_gap("both in-sync volumes lost", fixture.fault_us())?;

    let mut history = fixture.load.finish().await?;
    let lost = zeo::check(&history).count(Violation::LostCommit);
    eprintln!("       {lost} acknowledged commits were lost, as approved");
    ensure(
        lost >= LOST_WRITES && history.ledger.state.notice == "kept",
        || "the cached commits were not lost, so the test proves nothing".to_owned(),
    )?;
    history.accept_loss_between(replicated_us, gone_us);
    let stale = history.observations.iter();
    let stale: Vec<_> = stale
        .filter(|observation| observation.state.notice == "lost")
        .collect();
    ensure(stale.is_empty(), || {
        format!("a lost object was read after the promotion: {:?}", stale[0])
    })?;
    zeo::outcome(&history, &env.namespace)?
        .expect_clean()
        .map(drop)
}
