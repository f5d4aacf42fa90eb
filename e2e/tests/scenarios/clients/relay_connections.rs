//! One relay takes the connections of twenty idle kube-apiservers. With a lower limit, it refuses a
//! client, and a real Prometheus raises the alert.

use futures::{StreamExt as _, TryStreamExt as _, stream};
use serde_json::json;
use standby_e2e::command::poll_until;
use standby_e2e::error::{Error, Result, ensure};
use standby_e2e::limits::FAILOVER_TIMEOUT;
use standby_e2e::load::netns::spawn_in;
use standby_e2e::prometheus::Prometheus;
use tokio::sync::oneshot;

use crate::runner::TestEnv;
use crate::support::relays::Relayed;

/// An empty kube-apiserver holds 61.
const CONNECTIONS: u64 = 20 * 61;

pub async fn run(env: &TestEnv) -> Result<()> {
    let relayed = Relayed::start(env).await?;
    let target = relayed.db.target_of("relay").await?;
    let network = format!("/run/netns/{}", relayed.host.node());
    let (opened, all_open) = oneshot::channel();
    let idle_target = target.clone();
    let idle = spawn_in(network.clone(), async move || {
        let connect = async |_| {
            let mut client = idle_target.long_timeout_client().await?;
            client.get("any", None).await?;
            Ok::<_, Error>(client)
        };
        let clients = stream::iter(0..CONNECTIONS).map(connect).buffered(8);
        let _clients: Vec<_> = clients.try_collect().await?;
        let _ = opened.send(());
        std::future::pending::<Result<()>>().await
    });
    let counted = async {
        all_open.await?;
        relayed
            .wait_for_metric("standby_relay_connections", |count| count > CONNECTIONS)
            .await?;
        relayed.client.wait_for_writes().await
    };
    tokio::select! {
        biased;
        failed = idle => failed?,
        counted = counted => counted?,
    }

    let limit = json!({"name": "STANDBY_RELAY_MAX_CONNECTIONS", "value": "1"});
    let template = json!({"spec": {"containers": [{"name": "relay", "env": [limit]}]}});
    relayed
        .db
        .patch_spec(&json!({"relay": {"podTemplate": template}}))
        .await?;
    relayed
        .wait_for_metric("standby_relay_connections_limit", |limit| limit == 1)
        .await?;
    relayed.wait_until_relayed().await?;
    // The writer has the only slot, so this client is refused.
    let refused = spawn_in(network, async move || {
        Ok(target.long_timeout_client().await?.get("any", None).await?)
    });
    ensure(refused.await.is_err(), || {
        "a full relay served a client".to_owned()
    })?;
    let prometheus = Prometheus::start(&env.cluster, &env.namespace).await?;
    let alert = format!(
        r#"ALERTS{{alertname="StandbyRelayFull", cluster_name="db", host="{}"}}"#,
        relayed.host.node()
    );
    poll_until(&alert, FAILOVER_TIMEOUT, async || {
        match prometheus.query(&alert).await {
            Ok(samples) if !samples.is_empty() => Ok(()),
            other => Err(format!("{:?}", other.err())),
        }
    })
    .await
}
