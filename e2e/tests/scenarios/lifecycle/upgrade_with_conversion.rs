//! Upgrades a cluster on tables from the last release under load, and then converts the volumes to segments. The primary
//! is killed in the middle of each. No acknowledged write is lost.

use std::time::Duration;

use serde_json::json;
use standby_e2e::command::poll_until;
use standby_e2e::database::{Database, NODE_CONTAINER, manifest};
use standby_e2e::error::{Result, ensure};
use standby_e2e::faults;

use crate::lifecycle::upgrade_from_release::{install, upgrade};
use crate::runner::TestEnv;

const CONVERSION_TIMEOUT: Duration = Duration::from_mins(3);

pub async fn run(env: &TestEnv) -> Result<()> {
    install(env).await?;
    let on_tables = manifest("db") + "  formatLevel: 1\n";
    let mut fixture = env.fixture_with(&on_tables).await?;
    upgrade(&mut fixture).await?;
    ensure(count(&fixture.db, Layout::Tables).await? == 3, || {
        "the upgrade alone has converted a volume".to_owned()
    })?;

    let primary = fixture.db.primary().await?;
    let epoch = fixture.db.status().await?.epoch.unwrap_or_default();
    fixture.db.patch_spec(&json!({"formatLevel": 5})).await?;
    wait_for(&fixture.db, Layout::Segments, 1).await?;
    fixture.mark_fault();
    faults::kill_container(fixture.db.cluster, &primary, NODE_CONTAINER)?;
    ensure(count(&fixture.db, Layout::Segments).await? < 3, || {
        "the conversion ended before the primary was killed".to_owned()
    })?;
    fixture.db.wait_for_failover_after(epoch).await?;
    fixture
        .wait_for_writes("primary killed during the conversion")
        .await?;
    wait_for(&fixture.db, Layout::Segments, 3).await?;
    fixture.db.wait_until_ready(CONVERSION_TIMEOUT).await?;
    fixture.reset_baseline().await?;
    fixture.finish().await.map(drop)
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Layout {
    Tables,
    /// The volume has segments, and an incomplete database.
    Converting,
    Segments,
}

/// The number of volumes that have this layout.
async fn count(db: &Database<'_>, layout: Layout) -> Result<usize> {
    let mut count = 0;
    for node in db.status().await?.nodes {
        let pod = db.pod(&node.name).await?;
        let files = faults::volume_files(db.cluster, &pod, &db.pvc(&pod).await?)?;
        let has = |part| {
            files
                .iter()
                .any(|file| file.to_string_lossy().contains(part))
        };
        let found = match (has("/segments/"), has(".filling")) {
            (false, _) => Layout::Tables,
            (true, true) => Layout::Converting,
            (true, false) => Layout::Segments,
        };
        count += usize::from(found == layout);
    }
    Ok(count)
}

async fn wait_for(db: &Database<'_>, layout: Layout, at_least: usize) -> Result<()> {
    let what = format!("{at_least} volumes with the layout {layout:?}");
    poll_until(&what, CONVERSION_TIMEOUT, async || {
        match count(db, layout).await.map_err(|error| error.to_string())? {
            count if count >= at_least => Ok(()),
            count => Err(format!("{count} have it")),
        }
    })
    .await
}
