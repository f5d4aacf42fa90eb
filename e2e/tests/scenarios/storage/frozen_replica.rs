//! A replica's disk hangs while its process stays responsive. Writes are unaffected, the status
//! reports it, and reads are routed away from the stale replica.

use standby_api::reasons::ConditionReason;
use standby_e2e::command::poll_until;
use standby_e2e::error::Result;
use standby_e2e::faults;
use standby_e2e::limits::FAILOVER_TIMEOUT;

use crate::runner::TestEnv;

const GAP_MAX_MS: f64 = 1_000.0;

pub async fn run(env: &TestEnv) -> Result<()> {
    let fixture = env.fixture().await?;
    let db = &fixture.db;
    let replica = db.replica().await?;
    let readers = db.target_of("ro").await?;
    let frozen = faults::freeze(&env.cluster, &replica, &db.pvc(&replica).await?).await?;
    db.wait_for_condition("Ready", ConditionReason::NodesNotHealthy)
        .await?;
    let newest = fixture.load.position(&db.target().await?).await?;
    poll_until(
        "reads to return the latest revision",
        FAILOVER_TIMEOUT,
        async || match fixture.load.position(&readers).await {
            Ok(revision) if revision >= newest => Ok(()),
            other => Err(format!("{other:?}")),
        },
    )
    .await?;
    fixture
        .expect_steady_writes("replica's volume frozen", 0, GAP_MAX_MS)
        .await?;
    frozen.undo();
    fixture.finish().await.map(drop)
}
