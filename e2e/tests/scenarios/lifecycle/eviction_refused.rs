//! While one node is down, evicting another is refused. Once it is back, eviction succeeds.

use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;
use serde_json::json;
use standby_api::reasons::ConditionReason;
use standby_e2e::command::poll_until;
use standby_e2e::error::{Result, ensure};
use standby_e2e::faults::host_of;
use standby_e2e::limits::FAILOVER_TIMEOUT;

use crate::runner::TestEnv;

pub async fn run(env: &TestEnv) -> Result<()> {
    let cluster = &env.cluster;
    let mut fixture = env.fixture().await?;
    let replica = fixture.db.replica().await?;
    // The local volume keeps the pod from being scheduled elsewhere.
    let host = host_of(cluster, &replica)?.node();
    cluster.api.kubectl(&["cordon", &host]).await?;
    poll_until("the first eviction", FAILOVER_TIMEOUT, async || {
        evict(env, &replica).await
    })
    .await?;
    fixture
        .db
        .wait_for_condition("Ready", ConditionReason::NodesNotHealthy)
        .await?;
    for needed in [&fixture.primary, &fixture.standby] {
        let answer = evict(env, needed).await;
        let refused = answer
            .as_ref()
            .is_err_and(|why| why.contains("disruption budget"));
        ensure(refused, || {
            format!("evicting {}: {answer:?}", needed.name_any())
        })?;
    }
    cluster.api.kubectl(&["uncordon", &host]).await?;
    fixture.db.wait_for_replacement(&replica).await?;
    fixture.reset_baseline().await?;
    poll_until("the next eviction", FAILOVER_TIMEOUT, async || {
        evict(env, &fixture.primary).await
    })
    .await?;
    fixture.db.wait_for_replacement(&fixture.primary).await?;
    fixture.wait_for_writes("primary evicted").await?;
    fixture.finish().await.map(drop)
}

/// Requests an eviction once. Uses kubectl, because the client library retries a refusal for
/// minutes.
async fn evict(env: &TestEnv, pod: &Pod) -> std::result::Result<String, String> {
    let name = pod.name_any();
    let eviction =
        json!({"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": name}});
    let file = env.cluster.layout.directory().join("eviction.json");
    std::fs::write(&file, eviction.to_string()).map_err(|error| error.to_string())?;
    let path = format!("/api/v1/namespaces/{}/pods/{name}/eviction", env.namespace);
    let args = ["create", "--raw", &path, "-f", &file.to_string_lossy()];
    env.cluster
        .api
        .kubectl(&args)
        .await
        .map_err(|error| error.to_string())
}
