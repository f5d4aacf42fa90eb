//! The standby restarts with an empty volume. It is treated as a new node and resynced.

use kube::ResourceExt;
use standby_e2e::error::{Result, ensure};
use standby_e2e::faults;

use crate::runner::TestEnv;

pub async fn run(env: &TestEnv) -> Result<()> {
    let mut fixture = env.fixture().await?;
    let name = fixture.standby.name_any();
    let pvc = fixture.db.pvc(&fixture.standby).await?;
    fixture.mark_fault();
    faults::wipe_volume(&env.cluster, &fixture.standby, &pvc).await?;
    fixture.wait_for_writes("standby's volume wiped").await?;
    fixture.db.wait_until_healthy(&name).await?;
    let now = fixture.db.status().await?;
    let volume = |status: &standby_api::StandbyClusterStatus| {
        let row = status.nodes.iter().find(|node| node.name == name);
        row.and_then(|node| node.volume.clone())
    };
    ensure(volume(&now) != volume(&fixture.before), || {
        format!("{name} still has the volume {:?}", volume(&now))
    })?;
    fixture.finish().await.map(drop)
}
