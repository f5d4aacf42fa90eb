//! A relay is killed three times, under a kubelet with the default restart backoff. Each time, its
//! client writes again long before the relay is back.

use std::time::Duration;

use kube::ResourceExt;
use serde_json::json;
use standby_e2e::command::poll_until;
use standby_e2e::error::Result;
use standby_e2e::faults;
use standby_e2e::interface::Interface;
use standby_e2e::limits::NODE_READY_TIMEOUT;

use crate::runner::TestEnv;
use crate::support::relays::{RELAY_CONTAINER, Relayed, restarts};

const PAUSE_MAX: Duration = Duration::from_secs(3);
/// After a refused connection, a ZEO client sleeps for up to this long, whatever the Service does.
const ZEO_RETRY_SLEEP: Duration = Duration::from_secs(2);

pub async fn run(env: &TestEnv) -> Result<()> {
    let relayed = Relayed::start(env).await?;
    let backoff = json!({"maxContainerRestartPeriod": "300s"});
    let _kubelet = faults::configure_kubelet(relayed.host, "crashLoopBackOff", backoff).await?;
    wait_until_probed(&relayed).await?;
    relayed.wait_until_relayed().await?;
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

/// Waits until the restarted kubelet probes the relay again. Before that it cannot report a kill, so
/// the pause would include the kubelet's own start.
async fn wait_until_probed(relayed: &Relayed<'_>) -> Result<()> {
    let pod = relayed.relay().await?.name_any();
    let path = format!("/api/v1/nodes/{}/proxy/metrics/probes", relayed.host.node());
    let api = &relayed.db.cluster.api;
    poll_until("a probe of the relay", NODE_READY_TIMEOUT, async || {
        let metrics = api.kubectl(&["get", "--raw", &path]).await;
        let metrics = metrics.map_err(|error| error.to_string())?;
        let labels = [
            pod.as_str(),
            r#"probe_type="Readiness""#,
            r#"result="successful""#,
        ];
        let is_probed = metrics
            .lines()
            .any(|sample| labels.iter().all(|label| sample.contains(label)));
        is_probed.then_some(()).ok_or(metrics)
    })
    .await
}
