//! Patroni, configured as in the manual, keeps its leader key and does not demote `PostgreSQL` when
//! the primary is killed or loses its host. It still fails over when its own leader dies.

use standby_e2e::cluster::host::Host;
use standby_e2e::database::{Database, RELAY, manifest};
use standby_e2e::error::{Result, ensure};
use standby_e2e::faults;
use standby_e2e::load::application::Application;
use standby_e2e::manual::client_example;

use crate::runner::TestEnv;
use crate::support::outages::lose_primaries;
use crate::support::patroni::{Patroni, TTL, leadership};

pub async fn run(env: &TestEnv) -> Result<()> {
    let db = env.database_with(&(manifest("db") + RELAY)).await?;
    db.wait_for_relays().await?;
    let host = faults::host_of(db.cluster, &db.replica().await?)?;
    let application = Application::new(&db).await?.on_host(&host.node());
    let store = client_example("Patroni", application.directory())?;
    let mut patroni = Patroni::start(host, &application, &store).await?;
    let result = Box::pin(check(&db, host, &mut patroni)).await;
    patroni.with_logs(result)
}

async fn check(db: &Database<'_>, host: Host, patroni: &mut Patroni) -> Result<()> {
    let leader = async || leadership(&mut db.target().await?.long_timeout_client().await?).await;
    let before = leader().await?;
    lose_primaries(db, host, TTL, async || {
        let now = leader().await?;
        ensure(now == before, || {
            format!("the leader key was {before:?}, and is {now:?}")
        })?;
        patroni.expect_undisturbed().await
    })
    .await?;
    patroni.expect_takeover().await
}
