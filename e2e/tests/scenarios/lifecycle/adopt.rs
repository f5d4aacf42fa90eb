//! A cluster is deleted with its volumes retained. A new cluster of the same name adopts them and
//! has all the data.

use standby_e2e::database::manifest;
use standby_e2e::error::Result;
use standby_e2e::limits::NAMESPACE_GONE_TIMEOUT;

use crate::runner::TestEnv;

pub async fn run(env: &TestEnv) -> Result<()> {
    let api = &env.cluster.api;
    let text = manifest("db");
    let mut fixture = env.fixture_with(&text).await?;
    fixture.mark_fault();
    let limit = format!("--timeout={}s", NAMESPACE_GONE_TIMEOUT.as_secs());
    let delete = [
        "delete",
        "standbycluster",
        "db",
        "-n",
        &env.namespace,
        &limit,
    ];
    api.kubectl(&delete).await?;
    let again = env.database_with(&text).await?;
    // The Services are new, so the final reads need new clients.
    let outcome = fixture.load.check_at(&again).await?;
    outcome.expect_clean().map(drop)
}
