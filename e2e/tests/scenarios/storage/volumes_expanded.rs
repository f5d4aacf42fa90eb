//! All volumes are full. Increasing `storage.size` resizes every PVC, and writes resume once the
//! volumes are expanded.

use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kube::ResourceExt;
use serde_json::json;
use standby_api::reasons::ConditionReason;
use standby_e2e::error::Result;
use standby_e2e::faults;
use standby_e2e::fixture::STALL_US;
use standby_e2e::limits::FAILOVER_TIMEOUT;

use crate::runner::TestEnv;

pub const SIZE: &str = "2Gi";
const SIZE_IN_BYTES: &str = "2147483648";

pub async fn run(env: &TestEnv) -> Result<()> {
    let cluster = &env.cluster;
    let fixture = env.fixture().await?;
    let db = &fixture.db;
    let pods = [&fixture.primary, &fixture.standby, &db.replica().await?];
    let mut fillers = Vec::new();
    for pod in pods {
        fillers.push(faults::fill_disk(cluster, pod, &db.pvc(pod).await?)?);
    }
    db.wait_for_condition("Available", ConditionReason::DiskFull)
        .await?;
    fixture.wait_for_write_stall(STALL_US).await?;
    fixture.expect_same_primary().await?;

    db.patch_spec(&json!({"storage": {"size": SIZE}})).await?;
    for pod in pods {
        let key = (&*env.namespace, &*pod.name_any());
        let resized = cluster.api.wait_for(
            "the PVC to request the new size",
            key,
            FAILOVER_TIMEOUT,
            requests_new_size,
        );
        faults::expand_volume(cluster, pod, &resized.await?, SIZE).await?;
    }
    fixture
        .wait_for_writes("all volumes full, then expanded")
        .await?;
    fixture.finish().await.map(drop)
}

pub fn requests_new_size(
    pvc: &PersistentVolumeClaim,
) -> std::result::Result<PersistentVolumeClaim, String> {
    match &json!(pvc.spec)["resources"]["requests"]["storage"] {
        size if size == SIZE || size == SIZE_IN_BYTES => Ok(pvc.clone()),
        size => Err(size.to_string()),
    }
}
