//! The standby's storage engine is corrupted and its host restarts. The node quarantines the
//! engine's files, rebuilds its state, and serves the same revisions as the others.

use standby_e2e::error::{Result, ensure};
use standby_e2e::faults::{self, Part};
use standby_e2e::scene::Scene;

use crate::Stage;

pub async fn run(stage: &Stage) -> Result<()> {
    let cluster = &stage.cluster;
    let mut scene = Scene::open(cluster, &stage.namespace).await?;
    let damaged = scene.standby.clone();
    let claim = scene.product.claim(&damaged).await?;
    scene.strike();
    faults::flip_bits(cluster, &damaged, &claim, Part::State).await?;
    scene
        .writes_go("standby's state corrupted")
        .await?;
    scene.close().await?;
    let files = faults::files_on(cluster, &damaged, &claim)?;
    let mut names = files.iter().flat_map(|file| file.iter());
    ensure(names.any(|name| name == "engine.damaged"), || {
        format!("the corrupted state was not quarantined: {files:?}")
    })
}
