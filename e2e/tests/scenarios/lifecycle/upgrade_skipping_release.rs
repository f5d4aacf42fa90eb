//! Runs [`upgrade_with_backups`] from the second release, so that the upgrade skips a release.

use standby_e2e::error::Result;
use standby_e2e::released;

use crate::lifecycle::upgrade_with_backups;
use crate::runner::TestEnv;

pub async fn run(env: &TestEnv) -> Result<()> {
    upgrade_with_backups::run_from(env, released::SECOND).await
}
