//! Hibernation removes all pods and keeps the volumes. After resuming, the cluster has all its
//! data.

use k8s_openapi::api::core::v1::Pod;
use kube::api::{Api, ListParams};
use serde_json::json;
use standby_e2e::command::poll_until;
use standby_e2e::error::Result;
use standby_e2e::limits::CLUSTER_READY_TIMEOUT;

use crate::runner::TestEnv;

pub async fn run(env: &TestEnv) -> Result<()> {
    let mut fixture = env.fixture().await?;
    fixture.mark_fault();
    fixture.db.patch_spec(&json!({"hibernated": true})).await?;
    let pods: Api<Pod> = env.cluster.api.objects(&env.namespace);
    let of = ListParams::default().labels("standby.dev/cluster=db");
    poll_until(
        "all pods to be deleted",
        CLUSTER_READY_TIMEOUT,
        async || {
            let left = pods.list(&of).await.map_err(|error| error.to_string())?;
            match left.items.len() {
                0 => Ok(()),
                count => Err(format!("{count} pods")),
            }
        },
    )
    .await?;
    fixture.db.patch_spec(&json!({"hibernated": false})).await?;
    fixture.wait_for_writes("hibernated and resumed").await?;
    fixture.finish().await.map(drop)
}
