//! When its replica's host loses power, a stock read-only client of the relay reads again within
//! seconds, and never an older transaction. A switchover then fails none of its reads.

use kube::ResourceExt;
use standby_e2e::database::{PLAINTEXT, RELAY, manifest};
use standby_e2e::error::{Result, ensure};
use standby_e2e::failover::switch_over_to;
use standby_e2e::faults::{heal, host_of};
use standby_e2e::load::zeo::Counter;
use standby_workload::{Load, now_us};

use crate::runner::TestEnv;

const GAP_MAX_MS: f64 = 3_000.0;
const READS: usize = 50;

pub async fn run(env: &TestEnv) -> Result<()> {
    let text = manifest("db") + RELAY + PLAINTEXT;
    let db = env.database_with(&text).await?;
    db.wait_for_relays().await?;
    let primary = db.primary().await?;
    let replica = db.replica().await?;
    let spared = host_of(db.cluster, &primary)?.node();
    let writer = Counter::start(&db, "relay", &spared).await?;
    writer.wait_for_acks(READS).await?;
    let reader = Counter::start_reader(&db, "relay", &spared).await?;
    reader.wait_for_acks(READS).await?;

    let fault_us = now_us();
    host_of(db.cluster, &replica)?.power_off().await?;
    reader.wait_for_acks(READS).await?;
    let gap_ms = reader.report_gap("replica's host down", fault_us)?;
    ensure(gap_ms < GAP_MAX_MS, || {
        format!("reads paused for {gap_ms:.0} ms")
    })?;

    heal(db.cluster).await?;
    db.wait_until_healthy(&replica.name_any()).await?;

    // The reader has moved to the primary, which now loses that role.
    let switchover_us = now_us();
    switch_over_to(&db, &db.standby().await?.name_any()).await?;
    reader.wait_for_acks(READS).await?;
    let failed = reader.failures(switchover_us);
    let older = reader.lost();
    ensure(failed == 0 && older == 0, || {
        format!(
            "{failed} reads failed in the switchover, and {older} were older than an earlier one"
        )
    })
}
