//! The README's cluster on local-path-provisioner loses its primary's host. The standby takes over,
//! and once the administrator deletes the Node, the lost node is rebuilt on another host's disk.

use standby_e2e::error::{Result, ensure};
use standby_e2e::faults::host_of;

use crate::runner::TestEnv;
use crate::support::local_path::{self, CLASS};
use crate::support::troubleshooting::{HOST_LOST, delete_node};
use crate::support::volumes::wait_for_volumes;

pub async fn run(env: &TestEnv) -> Result<()> {
    let test = async {
        let mut fixture = env.fixture_with(&local_path::readme_cluster()?).await?;
        wait_for_volumes(&fixture.db, CLASS, "1Gi").await?;
        let host = host_of(&env.cluster, &fixture.primary)?;
        fixture.mark_fault();
        host.power_off().await?;
        fixture.wait_for_failover().await?;
        fixture.wait_for_writes("primary's host lost").await?;

        delete_node(env, HOST_LOST, &fixture.primary).await?;
        fixture.db.wait_for_replacement(&fixture.primary).await?;
        fixture
            .db
            .wait_until_healthy(&fixture.primary_name())
            .await?;
        wait_for_volumes(&fixture.db, CLASS, "1Gi").await?;
        // This also brings the host back.
        fixture.finish().await?;

        // The manual warns that the provisioner leaves the data on a host without a Node.
        let left = local_path::directories(env, host).await?;
        ensure(left.len() == 1, || format!("the lost host has {left:?}"))
    };
    local_path::installed(env, Box::pin(test)).await
}
