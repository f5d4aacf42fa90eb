//! With `storage.maxSize`, the operator requests a larger volume while writes still succeed.

use serde_json::json;
use standby_e2e::error::Result;
use standby_e2e::faults;
use standby_e2e::limits::POD_REPLACED_TIMEOUT;

use super::volumes_expanded::{SIZE, requests_new_size};
use crate::runner::TestEnv;

pub async fn run(env: &TestEnv) -> Result<()> {
    let fixture = env.fixture().await?;
    let (db, pod) = (&fixture.db, &fixture.primary);
    db.patch_spec(&json!({"storage": {"maxSize": SIZE}}))
        .await?;
    let _filler = faults::fill_disk_to(db.cluster, pod, &db.pvc(pod).await?, 83)?;
    let key = (&*env.namespace, &*fixture.primary_name());
    db.cluster
        .api
        .wait_for(
            "a larger request",
            key,
            POD_REPLACED_TIMEOUT,
            requests_new_size,
        )
        .await?;
    fixture.wait_for_writes("a nearly full volume").await?;
    fixture.finish().await.map(drop)
}
