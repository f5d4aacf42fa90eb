//! The spec gets an invalid value that the API server cannot check, and all operators restart, so
//! none remembers the last valid spec. A deleted pod is still recreated.

use kube::ResourceExt;
use serde_json::json;
use standby_api::reasons::ConditionReason;
use standby_e2e::error::{Result, ensure};
use standby_e2e::operator::scale_operator;

use crate::runner::TestEnv;

/// Allows for a few status changes from the node that has just rejoined.
const STATUS_WRITES_MAX: u64 = 10;

pub async fn run(env: &TestEnv) -> Result<()> {
    let cluster = &env.cluster;
    let fixture = env.fixture().await?;
    let windows =
        json!([{"schedule": "0 3 * * *", "timeZone": "Mars/Olympus", "durationMinutes": 60}]);
    let invalid = json!({ "maintenance": { "windows": windows } });
    fixture.db.patch_spec(&invalid).await?;
    scale_operator(cluster, 0).await?;
    scale_operator(cluster, 2).await?;
    let replica = fixture.db.replica().await?;
    let pod = format!("pod/{}", replica.name_any());
    let arguments = ["--namespace", &env.namespace, "delete", &pod];
    cluster.api.kubectl(&arguments).await?;
    fixture.db.wait_for_replacement(&replica).await?;
    fixture
        .db
        .wait_for_condition("Stalled", ConditionReason::Invalid)
        .await?;
    fixture.db.wait_until_healthy(&replica.name_any()).await?;
    let before = cluster.api.status_writes().await?;
    fixture.wait_for_writes("invalid spec").await?;
    let written = cluster.api.status_writes().await? - before;
    ensure(written <= STATUS_WRITES_MAX, || {
        format!("the status was written {written} times")
    })?;
    let valid = json!({ "maintenance": null });
    fixture.db.patch_spec(&valid).await?;
    fixture.finish().await.map(drop)
}
