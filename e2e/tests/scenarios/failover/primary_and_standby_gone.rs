//! The hosts of the primary and the standby fail at once. The replica is not known to be in sync,
//! so writes pause and the status lists recovery options. When one of the two hosts returns, the
//! cluster recovers by itself.

use kube::ResourceExt as _;
use standby_e2e::error::{Result, ensure};
use standby_e2e::faults::host_of;
use standby_e2e::limits::{CLUSTER_READY_TIMEOUT, FAILOVER_TIMEOUT};
use standby_e2e::operator::pin_operator_to;

use crate::runner::TestEnv;

pub async fn run(env: &TestEnv) -> Result<()> {
    let mut fixture = env.fixture().await?;
    let third = host_of(&env.cluster, &fixture.db.replica().await?)?;
    pin_operator_to(&env.cluster, third.name).await?;
    fixture.reset_baseline().await?;
    let standby = host_of(&env.cluster, &fixture.standby)?;
    fixture.mark_fault();
    host_of(&env.cluster, &fixture.primary)?.power_off().await?;
    standby.power_off().await?;
    fixture
        .db
        .wait_for_status(
            "recovery options in the status",
            FAILOVER_TIMEOUT,
            |now| match now.options.as_slice() {
                [] => Err(format!("{:?}: {:?}", now.phase, now.why)),
                _ => Ok(()),
            },
        )
        .await?;
    let before = fixture.load.acknowledged();
    standby.power_on().await?;
    // The old primary may have more entries if the standby's disk lost synced writes, so the
    // operator first waits a minute for it.
    let successor = fixture.standby.name_any();
    fixture
        .db
        .wait_for_status("the standby to be promoted", CLUSTER_READY_TIMEOUT, |now| {
            (now.primary.as_ref() == Some(&successor))
                .then_some(())
                .ok_or_else(|| format!("{:?}: {:?}", now.phase, now.why))
        })
        .await?;
    fixture
        .wait_for_writes("primary's and standby's hosts down")
        .await?;
    ensure(fixture.load.acknowledged() > before, || {
        "nothing was written".to_owned()
    })?;
    fixture.finish().await.map(drop)
}
