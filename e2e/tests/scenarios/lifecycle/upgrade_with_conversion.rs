//! Upgrades from the latest release under load, and then converts the volumes to segments. The primary
//! is killed in the middle of each. No acknowledged write is lost.

use std::time::Duration;

use serde_json::json;
use standby_e2e::command::poll_until;
use standby_e2e::database::{Database, NODE_CONTAINER};
use standby_e2e::error::{Result, ensure};
use standby_e2e::{faults, released};

use crate::lifecycle::upgrade_from_release::{install, upgrade};
use crate::runner::TestEnv;

const CONVERSION_TIMEOUT: Duration = Duration::from_mins(3);

pub async fn run(env: &TestEnv) -> Result<()> {
    install(env, released::LATEST).await?;
    let mut fixture = env.fixture().await?;
    upgrade(&mut fixture, released::LATEST).await?;
    ensure(converted(&fixture.db).await? == 0, || {
        "the upgrade alone has converted a volume".to_owned()
    })?;

    let primary = fixture.db.primary().await?;
    fixture.db.patch_spec(&json!({"formatLevel": 5})).await?;
    wait_until_converted(&fixture.db, 1).await?;
    let epoch = fixture.db.status().await?.epoch.unwrap_or_default();
    fixture.mark_fault();
    faults::kill_container(fixture.db.cluster, &primary, NODE_CONTAINER)?;
    fixture.db.wait_for_failover_after(epoch).await?;
    fixture
        .wait_for_writes("primary killed during the conversion")
        .await?;
    wait_until_converted(&fixture.db, 3).await?;
    fixture.db.wait_until_ready(CONVERSION_TIMEOUT).await?;
    fixture.reset_baseline().await?;
    fixture.finish().await.map(drop)
}

/// The number of volumes that have segments, and no incomplete database.
async fn converted(db: &Database<'_>) -> Result<usize> {
    let mut count = 0;
    for node in db.status().await?.nodes {
        let pod = db.pod(&node.name).await?;
        let files = faults::volume_files(db.cluster, &pod, &db.pvc(&pod).await?)?;
        let has = |part| files.iter().any(|it| it.to_string_lossy().contains(part));
        count += usize::from(has("/segments/") && !has(".filling"));
    }
    Ok(count)
}

async fn wait_until_converted(db: &Database<'_>, at_least: usize) -> Result<()> {
    let what = format!("{at_least} converted volumes");
    poll_until(&what, CONVERSION_TIMEOUT, async || {
        match converted(db).await.map_err(|error| error.to_string())? {
            count if count >= at_least => Ok(()),
            count => Err(format!("{count} are converted")),
        }
    })
    .await
}
