//! A relay is evicted, and the namespace's pod quota allows no other. Its host's client keeps
//! writing, the status and a metric name the host, and the client returns to the next relay.

use std::time::Duration;

use kube::ResourceExt;
use serde_json::json;
use standby_api::reasons::RelayReason;
use standby_e2e::error::{Result, ensure};

use crate::runner::TestEnv;
use crate::support::relays::{Relayed, wait_for_message};

const PAUSE_MAX: Duration = Duration::from_secs(2);

pub async fn run(env: &TestEnv) -> Result<()> {
    let relayed = Relayed::start(env).await?;
    let Relayed { db, host, client } = &relayed;
    let api = &env.cluster.api;
    let namespace = &env.namespace;
    let pod = relayed.relay().await?.name_any();
    let eviction =
        json!({"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": pod}});
    let evict = format!(
        "kubectl create quota full --hard=pods=5
        kubectl wait quota/full --for=jsonpath={{.status.used.pods}}=6
        echo '{eviction}' | kubectl create --raw /api/v1/namespaces/{namespace}/pods/{pod}/eviction -f -
        kubectl wait pod/{pod} --for=delete"
    );
    let evict = async || api.shell(namespace, &evict).await;
    client
        .expect_pause_below(PAUSE_MAX, "relay evicted", evict)
        .await?;

    let host = host.node();
    db.wait_for_reason("RelayReady", RelayReason::HostsNotReady.as_str())
        .await?;
    wait_for_message(db, &[&format!("clients on {host} bypass the relay")]).await?;
    let listed = db.status().await?.hosts_without_relay;
    ensure(listed == [host.as_str()], || {
        format!("hostsWithoutRelay is {listed:?}")
    })?;
    db.wait_for_metric(&format!(
        "standby_operator_cluster_relay_missing{{cluster_name=\"db\",\
         cluster_namespace=\"{namespace}\",host=\"{host}\"}}"
    ))
    .await?;

    // The annotation ends the backoff of the DaemonSet's controller.
    let allow = "kubectl delete quota full && kubectl annotate daemonset db-relay retry=now";
    let allow = async || {
        api.shell(namespace, allow).await?;
        relayed.wait_until_relayed().await
    };
    client
        .expect_pause_below(PAUSE_MAX, "relay back", allow)
        .await?;
    let Relayed { db, client, .. } = relayed;
    client.finish(&db).await
}
