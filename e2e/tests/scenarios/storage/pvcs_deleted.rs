//! The PVCs of all nodes are deleted at once. The nodes get new volumes and are resynced one at a
//! time, without data loss.

use kube::ResourceExt;
use standby_e2e::error::{Result, ensure};

use crate::runner::TestEnv;

const GAP_MAX_MS: f64 = 5_000.0;

pub async fn run(env: &TestEnv) -> Result<()> {
    let fixture = env.fixture().await?;
    let replica = fixture.db.replica().await?;
    let delete = [
        "-n",
        &env.namespace,
        "delete",
        "pvc",
        "--all",
        "--wait=false",
    ];
    env.cluster.api.kubectl(&delete).await?;
    for pod in [&replica, &fixture.standby, &fixture.primary] {
        fixture.db.wait_for_replacement(pod).await?;
        let pvc = fixture.db.pvc(pod).await?;
        ensure(pvc.metadata.deletion_timestamp.is_none(), || {
            format!("{} still has its old PVC", pod.name_any())
        })?;
    }
    fixture
        .expect_steady_writes("all PVCs deleted", 0, GAP_MAX_MS)
        .await?;
    fixture.finish().await.map(drop)
}
