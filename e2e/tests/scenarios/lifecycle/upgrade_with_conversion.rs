//! Upgrades an etcd cluster on tables from the last release under load, kills the primary in the middle
//! of the rollout, and rolls back. Every volume is converted, and no acknowledged write is lost.

use standby_e2e::database::{Database, manifest};
use standby_e2e::error::{Result, ensure};
use standby_e2e::{images, operator, paths};

use crate::lifecycle::upgrade_from_release::{expect_level, install, roll_back, upgrade, volumes};
use crate::runner::{OPERATORS, TestEnv};

pub async fn run(env: &TestEnv) -> Result<()> {
    install(env).await?;
    let on_tables = manifest("db") + "  formatLevel: 1\n";
    let mut fixture = env.fixture_with(&on_tables).await?;
    expect_level(&fixture.db, 1).await?;
    expect_converted(&fixture.db, 0).await?;
    upgrade(&mut fixture).await?;
    expect_level(&fixture.db, 5).await?;
    expect_converted(&fixture.db, 3).await?;
    roll_back(&fixture).await?;
    expect_converted(&fixture.db, 3).await?;
    fixture.finish().await?;
    operator::deploy(&env.cluster, &paths::chart(), images::TAG, OPERATORS).await
}

/// Checks how many volumes have segments. A node must not get them by rebuilding its state.
async fn expect_converted(db: &Database<'_>, expected: usize) -> Result<()> {
    let volumes = volumes(db).await?;
    let count = |part| {
        let has_part = |file: &std::path::PathBuf| file.to_string_lossy().contains(part);
        let found = volumes.iter().filter(|files| files.iter().any(has_part));
        found.count()
    };
    ensure(
        count("/segments/") == expected && count(".damaged") == 0,
        || format!("expected {expected} converted volumes: {volumes:?}"),
    )
}
