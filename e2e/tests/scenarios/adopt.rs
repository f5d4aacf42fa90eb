//! A cluster is deleted with its volumes retained. A new cluster of the same name adopts them and
//! has all the data.

use standby_e2e::checked_load::check_history;
use standby_e2e::database::{Database, manifest};
use standby_e2e::error::Result;
use standby_e2e::fixture::Fixture;
use standby_e2e::limits::NAMESPACE_GONE_TIMEOUT;

use crate::runner::TestEnv;

pub async fn run(env: &TestEnv) -> Result<()> {
    let api = &env.cluster.api;
    let text = manifest("db") + "    deletionPolicy: Retain\n";
    let mut fixture = Fixture::start_with(&env.cluster, &env.namespace, &text).await?;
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
    let again = Database::apply(&env.cluster, &env.namespace, &text).await?;
    // The Services and certificates are new, so the final reads need new clients.
    let record = fixture.load.finish_at(&again).await?;
    let verdict = check_history(&record, &env.namespace).await?;
    eprintln!("       {verdict}");
    verdict.must_be_clean()
}
