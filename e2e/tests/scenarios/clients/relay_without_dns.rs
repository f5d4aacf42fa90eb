//! While its host has no DNS, a relay's container restarts, and then its pod is replaced. Both times,
//! the relay finds the nodes and gets its client back.

use std::time::Duration;

use kube::ResourceExt;
use standby_e2e::command::poll_until;
use standby_e2e::error::Result;
use standby_e2e::faults;
use standby_e2e::limits::CLUSTER_READY_TIMEOUT;

use crate::runner::TestEnv;
use crate::support::relays::{RELAY_CONTAINER, Relayed};

const PAUSE_MAX: Duration = Duration::from_secs(5);

pub async fn run(env: &TestEnv) -> Result<()> {
    let relayed = Relayed::start(env).await?;
    let api = &env.cluster.api;
    let _dns = faults::block_dns(&env.cluster, relayed.host.name).await?;
    let relay = relayed.relay().await?;
    let restart = async || {
        faults::kill_container(&env.cluster, &relay, RELAY_CONTAINER)?;
        relayed.wait_until_relayed().await
    };
    (relayed.client)
        .expect_pause_below(PAUSE_MAX, "container restarted", restart)
        .await?;

    let delete = format!("kubectl delete pod {}", relay.name_any());
    let replace = async || {
        api.shell(&env.namespace, &delete).await?;
        relayed.wait_until_relayed().await
    };
    (relayed.client)
        .expect_pause_below(PAUSE_MAX, "pod replaced", replace)
        .await?;

    let logs = format!("kubectl logs {}", relayed.relay().await?.name_any());
    let is_blocked = async || {
        let log = api.shell(&env.namespace, &logs).await;
        let log = log.map_err(|error| error.to_string())?;
        log.contains("cannot resolve --nodes")
            .then_some(())
            .ok_or(log)
    };
    poll_until(
        "the relay's lookup to fail",
        CLUSTER_READY_TIMEOUT,
        is_blocked,
    )
    .await?;
    relayed.client.finish(&relayed.db).await
}
