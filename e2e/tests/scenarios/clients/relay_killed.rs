//! A relay is killed three times, under a kubelet with the default restart backoff. Each time, its
//! client writes again long before the relay is back.

use std::time::Duration;

use futures::future::try_join_all;
use serde_json::json;
use standby_e2e::cluster::layout::HOSTS;
use standby_e2e::error::Result;
use standby_e2e::faults;
use standby_e2e::interface::Interface;

use crate::runner::TestEnv;
use crate::support::relays::{RELAY_CONTAINER, Relayed, restarts};

const PAUSE_MAX: Duration = Duration::from_secs(3);
/// After a refused connection, a ZEO client sleeps for up to this long, whatever the Service does.
const ZEO_RETRY_SLEEP: Duration = Duration::from_secs(2);

pub async fn run(env: &TestEnv) -> Result<()> {
    // The kubelets restart before any relay exists, so that the first kill is the only fault.
    let _kubelets = try_join_all(HOSTS.map(|name| {
        let backoff = json!({"maxContainerRestartPeriod": "300s"});
        faults::configure_kubelet(env.cluster.host(name), "crashLoopBackOff", backoff)
    }))
    .await?;
    let relayed = Relayed::start(env).await?;
    let pause_max = match env.interface {
        Interface::Etcd => PAUSE_MAX,
        Interface::Zeo => PAUSE_MAX + ZEO_RETRY_SLEEP,
    };
    for kill in 1..=3 {
        let kill_relay = async || {
            let relay = relayed.relay().await?;
            faults::kill_container(&env.cluster, &relay, RELAY_CONTAINER)?;
            while restarts(&relayed.relay().await?) == restarts(&relay) {
                relayed.client.wait_for_writes().await?;
            }
            // Otherwise the next kill would not concern the client.
            relayed.wait_until_relayed().await
        };
        let title = format!("kill {kill}");
        (relayed.client)
            .expect_pause_below(pause_max, &title, kill_relay)
            .await?;
    }
    relayed.client.finish(&relayed.db).await
}
