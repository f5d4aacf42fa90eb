//! All volumes are full. The manual's command expands them while they are mounted, and writes resume.

use standby_api::reasons::ConditionReason;
use standby_e2e::cluster::EXPANDABLE_CLASS;
use standby_e2e::error::Result;
use standby_e2e::fixture::STALL_US;
use standby_e2e::{faults, manual};

use crate::runner::TestEnv;
use crate::support::volumes::{expandable_manifest, wait_for_volumes};

pub async fn run(env: &TestEnv) -> Result<()> {
    let cluster = &env.cluster;
    let fixture = env.fixture_with(&expandable_manifest()).await?;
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

    let expand = manual::example("storage.md", "Expanding volumes")?;
    cluster.api.shell(&env.namespace, &expand).await?;
    wait_for_volumes(db, EXPANDABLE_CLASS, "20Gi").await?;
    fixture
        .wait_for_writes("all volumes full, then expanded")
        .await?;
    fixture.finish().await.map(drop)
}
