//! The standby's disk hangs. Writes pause until a replica replaces it, and the primary does not
//! change.

use standby_e2e::error::Result;
use standby_e2e::faults;

use crate::runner::TestEnv;

pub async fn run(env: &TestEnv) -> Result<()> {
    let mut fixture = env.fixture().await?;
    let pvc = fixture.db.pvc(&fixture.standby).await?;
    fixture.mark_fault();
    let frozen = faults::freeze(&env.cluster, &fixture.standby, &pvc).await?;
    fixture.wait_for_writes("standby's volume frozen").await?;
    fixture.expect_same_primary().await?;
    frozen.undo();
    fixture.finish().await.map(drop)
}
