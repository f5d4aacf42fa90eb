//! `helm upgrade` changes the node image. All pods are replaced, the primary's last, while writes
//! continue. Only the image's name differs.

use standby_e2e::error::{Result, ensure};
use standby_e2e::interface::Interface;
use standby_e2e::operator::{OPERATOR_NAMESPACE, RELEASE};
use standby_e2e::paths::repository;

use crate::runner::TestEnv;

/// Allows for one switchover and one standby replacement.
const GAP_MAX_MS: f64 = 5_000.0;

pub async fn run(env: &TestEnv) -> Result<()> {
    let cluster = &env.cluster;
    let mut fixture = env.fixture().await?;
    let replica = fixture.db.replica().await?;
    let chart = repository().join("charts/standby").display().to_string();
    // The runs of this test share one Helm release, and each must change the name.
    let name = match env.interface {
        Interface::Etcd => "library/standby-node",
        Interface::Zeo => "docker.io/library/standby-node",
    };
    let image = format!("--set=nodeImage.repository={name}");
    // Other tests have scaled the operator outside Helm, hence `--force-conflicts`.
    let upgrade = [
        "upgrade",
        RELEASE,
        &chart,
        "-n",
        OPERATOR_NAMESPACE,
        "--reset-then-reuse-values",
        "--force-conflicts",
        &image,
    ];
    fixture.mark_fault();
    cluster.api.helm(&upgrade).await?;
    fixture.wait_for_rollout(&replica).await?;
    fixture
        .expect_steady_writes("upgrade", 0, GAP_MAX_MS)
        .await?;
    let primary = fixture.db.primary().await?.spec.unwrap_or_default();
    let runs = primary.containers[0].image.clone().unwrap_or_default();
    ensure(runs.starts_with(name), || {
        format!("the primary runs {runs}")
    })?;
    fixture.finish().await.map(drop)
}
