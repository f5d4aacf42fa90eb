//! The only replica is killed, and then its host loses power. Writes are unaffected, and reads are
//! routed to other nodes.

use std::time::Duration;

use standby_e2e::database::NODE_CONTAINER;
use standby_e2e::error::{Result, ensure};
use standby_e2e::faults::{self, host_of};
use standby_e2e::fixture::Fixture;

use crate::runner::TestEnv;

const DURATION_US: i64 = 12_000_000;
/// Allows for a leader election, since the host may also run the operator leader.
const READ_GAP_MAX: Duration = Duration::from_secs(9);
const GAP_MAX_MS: f64 = 1_000.0;

pub async fn run(env: &TestEnv) -> Result<()> {
    let mut fixture = env.fixture().await?;
    let readers = fixture.db.target_of("ro").await?;
    let replica = fixture.db.replica().await?;
    fixture.mark_fault();
    faults::kill_container(&env.cluster, &replica, NODE_CONTAINER)?;
    let title = "replica killed";
    let writes = fixture.expect_steady_writes(title, DURATION_US, GAP_MAX_MS);
    fixture.read_during(&readers, READ_GAP_MAX, writes).await?;
    let volumes = |fixture: &Fixture<'_>| -> Vec<_> {
        fixture
            .before
            .nodes
            .iter()
            .map(|row| row.volume.clone())
            .collect()
    };
    let before = volumes(&fixture);
    fixture.reset_baseline().await?;
    ensure(volumes(&fixture) == before, || {
        "the replica got a new volume ID instead of resuming".to_owned()
    })?;
    let replica = fixture.db.replica().await?;
    fixture.mark_fault();
    host_of(&env.cluster, &replica)?.power_off().await?;
    let title = "replica's host down";
    let writes = fixture.expect_steady_writes(title, DURATION_US, GAP_MAX_MS);
    fixture.read_during(&readers, READ_GAP_MAX, writes).await?;
    fixture.expect_same_primary().await?;
    fixture.finish().await.map(drop)
}
