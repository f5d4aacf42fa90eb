//! The standby's storage engine is corrupted and its host restarts. The node quarantines the
//! engine's files, rebuilds its state, and serves the same revisions as the others.

use kube::ResourceExt;
use standby_e2e::error::{Result, ensure};
use standby_e2e::faults::{self, VolumeFile};

use crate::runner::TestEnv;

pub async fn run(env: &TestEnv) -> Result<()> {
    let cluster = &env.cluster;
    let mut fixture = env.fixture().await?;
    let damaged = fixture.standby.clone();
    let pvc = fixture.db.pvc(&damaged).await?;
    fixture.mark_fault();
    faults::flip_bits(cluster, &damaged, &pvc, VolumeFile::State).await?;
    fixture.wait_for_writes("standby's state corrupted").await?;
    fixture.finish().await?;
    let command = format!("kubectl logs {}", damaged.name_any());
    let log = cluster.api.shell(&env.namespace, &command).await?;
    ensure(log.contains("the state is damaged"), || {
        format!("the corrupted state was not quarantined: {log}")
    })
}
