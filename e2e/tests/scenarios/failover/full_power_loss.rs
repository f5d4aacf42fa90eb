//! All hosts and the control plane lose power and restart. The cluster recovers by itself with
//! every acknowledged write.

use standby_e2e::cluster::control_plane::ALL;
use standby_e2e::cluster::layout::HOSTS;
use standby_e2e::error::Result;
use standby_e2e::faults;

use crate::runner::TestEnv;

pub async fn run(env: &TestEnv) -> Result<()> {
    let mut fixture = env.fixture().await?;
    fixture.mark_fault();
    for name in HOSTS {
        env.cluster.host(name).power_off().await?;
    }
    for program in ALL.into_iter().rev() {
        program.kill(env.cluster.layout).await?;
    }
    faults::heal(&env.cluster).await?;
    fixture.wait_for_writes("full power loss").await?;
    fixture.finish().await.map(drop)
}
