//! A relay that gets only a tenth of the CPU time that it requests is not restarted. A stopped one
//! is, which also ends its open connections.

use std::time::Duration;

use standby_e2e::error::{Result, ensure};
use standby_e2e::faults;

use crate::runner::TestEnv;
use crate::support::relays::{RELAY_CONTAINER, Relayed, restarts};

const STARVED_MILLICORES: u64 = 10;
/// Several times as long as the kubelet takes to restart a stopped relay.
const STARVED_FOR: Duration = Duration::from_secs(30);
const PAUSE_MAX: Duration = Duration::from_secs(10);

pub async fn run(env: &TestEnv) -> Result<()> {
    let relayed = Relayed::start(env).await?;
    let relay = relayed.relay().await?;
    let starved = faults::starve(&env.cluster, &relay, RELAY_CONTAINER, STARVED_MILLICORES)?;
    tokio::time::sleep(STARVED_FOR).await;
    starved.undo();
    let restarted = restarts(&relayed.relay().await?);
    ensure(restarted == 0, || {
        format!("a busy relay had {restarted} restarts")
    })?;

    // The starved relay has stepped aside, and stopping it would not affect its client yet.
    relayed.db.wait_for_relays().await?;
    relayed.wait_until_relayed().await?;
    let stop = async || faults::stop_container(&env.cluster, &relay, RELAY_CONTAINER);
    let _stopped = (relayed.client)
        .expect_pause_below(PAUSE_MAX, "relay stopped", stop)
        .await?;
    relayed.wait_until_relayed().await?;
    relayed.client.finish(&relayed.db).await
}
