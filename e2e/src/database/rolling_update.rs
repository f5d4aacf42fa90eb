//! Replaces all pods of a cluster, as a new image does.

use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;
use kube::api::ListParams;
use serde_json::json;
use standby_workload::now_us;

use super::Database;
use crate::command::poll_until;
use crate::error::Result;
use crate::limits::{CLUSTER_READY_TIMEOUT, POD_REPLACED_TIMEOUT};

const ANNOTATION: &str = "example.org/update";

impl Database<'_> {
    /// Starts a rolling update of the nodes and the relays, and waits until every old pod is gone
    /// and the cluster is Ready. The namespace must have no other pods.
    pub async fn replace_every_pod(&self) -> Result<()> {
        let update = now_us().to_string();
        let metadata = json!({"annotations": {ANNOTATION: update}});
        let mut spec = json!({"podMetadata": metadata});
        if self.resource().get(&self.name).await?.spec.relay.is_some() {
            spec["relay"] = json!({"podTemplate": {"metadata": metadata}});
        }
        self.patch_spec(&spec).await?;
        let pods = self.cluster.api.objects::<Pod>(&self.namespace);
        poll_until("the rolling update", 3 * POD_REPLACED_TIMEOUT, async || {
            let listed = pods.list_metadata(&ListParams::default()).await;
            let mut old = listed.map_err(|error| error.to_string())?.items;
            old.retain(|pod| pod.annotations().get(ANNOTATION) != Some(&update));
            let names: Vec<String> = old.iter().map(ResourceExt::name_any).collect();
            names
                .is_empty()
                .then_some(())
                .ok_or(format!("{names:?} remain"))
        })
        .await?;
        self.wait_until_ready(CLUSTER_READY_TIMEOUT).await
    }
}
