//! `spec.zeo.pack` removes old revisions and garbage from every node while clients commit, and
//! removes nothing that is reachable.

use std::time::Duration;

use standby_e2e::command::poll_until;
use standby_e2e::database::manifest;
use standby_e2e::error::{Result, ensure};
use standby_e2e::fixture::Fixture;
use standby_e2e::load::zeo::{BankLoad, ServerSync};

use crate::runner::TestEnv;

const EVERY_MINUTE: &str = "  zeo:\n    pack: {schedule: '* * * * *', keepDays: 0}\n";
/// Allows for a pack that had just started.
const PACK_TIMEOUT: Duration = Duration::from_secs(150);
const GAP_MAX_MS: f64 = 1_000.0;

pub async fn run(env: &TestEnv) -> Result<()> {
    let db = env.database_with(&(manifest("db") + EVERY_MINUTE)).await?;
    let load = BankLoad::start(&db, ServerSync::Some).await?;
    let fixture = Fixture::with_load(db, Box::new(load)).await?;
    let db = &fixture.db;
    let load = &fixture.load;

    // A pack may run at any time, so repeat until there is something left for the next one.
    let primary = db.target().await?;
    let (notice, garbage) = loop {
        let notice = load.post_notice("a second revision").await?;
        let garbage = load.create_garbage().await?;
        if load.revisions(&primary, garbage).await? == 1
            && load.revisions(&primary, notice).await? > 1
        {
            break (notice, garbage);
        }
    };
    let nodes = db.targets_of_pods().await?;
    ensure(nodes.len() == 3, || format!("{} nodes", nodes.len()))?;
    for (name, node) in &nodes {
        poll_until(&format!("{name} to be packed"), PACK_TIMEOUT, async || {
            // Each poll opens two clients.
            tokio::time::sleep(Duration::from_secs(1)).await;
            let notice = load.revisions(node, notice).await;
            match (notice, load.revisions(node, garbage).await) {
                (Ok(1), Ok(0)) => Ok(()),
                other => Err(format!(
                    "revisions of the notice and the garbage: {other:?}"
                )),
            }
        })
        .await?;
    }
    let gap_ms = fixture.wait_for_writes("scheduled pack").await?;
    fixture.finish().await?;
    ensure(gap_ms < GAP_MAX_MS, || {
        format!("writes paused for {gap_ms:.0} ms")
    })
}
