//! The standby's volume is full. A replica replaces it, so that the next failover promotes a node
//! that can accept writes.

use kube::ResourceExt;
use standby_e2e::error::Result;
use standby_e2e::faults;

use crate::runner::TestEnv;

pub async fn run(env: &TestEnv) -> Result<()> {
    let fixture = env.fixture().await?;
    let pvc = fixture.db.pvc(&fixture.standby).await?;
    let full = faults::fill_disk(&env.cluster, &fixture.standby, &pvc)?;
    fixture
        .db
        .wait_for_demotion(&[fixture.standby.name_any()])
        .await?;
    fixture.wait_for_writes("standby's disk full").await?;
    fixture.expect_same_primary().await?;
    full.undo();
    fixture.finish().await.map(drop)
}
