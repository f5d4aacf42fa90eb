//! The primary is killed while all kubelets and the controller manager are stopped. The failover
//! does not depend on them.

use standby_e2e::cluster::control_plane::Program;
use standby_e2e::cluster::layout::HOSTS;
use standby_e2e::database::NODE_CONTAINER;
use standby_e2e::error::{Result, ensure};
use standby_e2e::faults;
use standby_e2e::kubernetes::is_ready;

use crate::runner::TestEnv;

pub async fn run(env: &TestEnv) -> Result<()> {
    let cluster = &env.cluster;
    let mut fixture = env.fixture().await?;
    Program::Controllers.kill(cluster.layout).await?;
    let mut stopped = Vec::new();
    for name in HOSTS {
        stopped.push(faults::stop_kubelet(cluster.host(name))?);
    }
    fixture.mark_fault();
    faults::kill_container(cluster, &fixture.primary, NODE_CONTAINER)?;
    fixture
        .wait_for_writes("primary killed, kubelets stopped")
        .await?;
    fixture.wait_for_failover().await?;
    let dead = fixture.db.pod(&fixture.primary_name()).await?;
    ensure(is_ready(&dead), || {
        "Kubernetes noticed the kill, so the test proves nothing".to_owned()
    })?;
    drop(stopped);
    fixture.finish().await.map(drop)
}
