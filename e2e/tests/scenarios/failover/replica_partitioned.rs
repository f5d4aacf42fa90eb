//! A replica is partitioned from the other nodes. It keeps serving stale reads, the status reports
//! its lag, and it catches up when the partition heals.

use std::time::Duration;

use kube::ResourceExt;
use standby_e2e::error::{Result, ensure};
use standby_e2e::faults;
use standby_e2e::limits::FAILOVER_TIMEOUT;

use crate::runner::TestEnv;

const DURATION_US: i64 = 10_000_000;
const GAP_MAX_MS: f64 = 1_000.0;
const READ_GAP_MAX: Duration = Duration::from_secs(2);

pub async fn run(env: &TestEnv) -> Result<()> {
    let fixture = env.fixture().await?;
    let db = &fixture.db;
    let replica = db.replica().await?;
    let readers = db.target_of("ro").await?;
    let others = [fixture.primary.clone(), fixture.standby.clone()];
    let partition = faults::isolate(&env.cluster, &replica, &others).await?;
    let writes = fixture.expect_steady_writes("replica partitioned", DURATION_US, GAP_MAX_MS);
    fixture.read_during(&readers, READ_GAP_MAX, writes).await?;

    let newest = fixture.load.position(&db.target().await?).await?;
    let behind = newest - fixture.load.position(&readers).await?;
    ensure(behind > 0, || "reads do not reach the replica".to_owned())?;
    db.wait_for_status("the status to report the lag", FAILOVER_TIMEOUT, |now| {
        let row = now.nodes.iter().find(|row| row.name == replica.name_any());
        match row.and_then(|row| row.lag) {
            Some(lag) if lag >= behind => Ok(()),
            lag => Err(format!(
                "the reported lag is {lag:?}, but the replica is {behind} revisions behind"
            )),
        }
    })
    .await?;
    drop(partition);
    fixture.expect_same_primary().await?;
    // The history check also verifies that the replica has every revision.
    fixture.finish().await.map(drop)
}
