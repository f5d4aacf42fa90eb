//! Patroni moves from etcd without a restart, as the recipe advises for containers: the cluster
//! takes over etcd's names and certificates. The leader keeps its key, and `PostgreSQL` its role.

use standby_e2e::cluster::layout::HOSTS;
use standby_e2e::error::{Result, ensure};
use tokio::time::sleep;

use super::patroni_cutover::{pause, resume, start_on_etcd};
use super::source::Source;
use super::steps::{cutover, etcd_certificates, follow, redirect_names};
use crate::runner::TestEnv;
use crate::support::outages::EXPIRY_MARGIN;
use crate::support::patroni::{Patroni, TTL, leadership};

pub async fn run(env: &TestEnv) -> Result<()> {
    let (mut source, mut patroni) = start_on_etcd(env, env.cluster.host(HOSTS[0]), true).await?;
    let result = Box::pin(migrate(env, &mut source, &mut patroni)).await;
    patroni.with_logs(result)
}

async fn migrate(env: &TestEnv, source: &mut Source, patroni: &mut Patroni) -> Result<()> {
    let db = follow(env, source, &etcd_certificates()).await?;
    let before = leadership(&mut source.client().await?).await?;
    pause(patroni, source).await?;
    cutover(&db, &["--freeze-only", "--yes"]).await?;
    source.kill().await?;
    redirect_names(&db, source).await?;
    // Without the pause, Patroni would demote PostgreSQL in this time.
    sleep(TTL).await;
    cutover(&db, &["--yes"]).await?;

    let mut target = db.target().await?;
    target.tls = Some(source.tls.clone());
    let mut store = target.long_timeout_client().await?;
    // The keys survive this only if the members renew the leases that etcd granted.
    sleep(TTL + EXPIRY_MARGIN).await;
    resume(patroni, &source.application, &store).await?;
    let now = leadership(&mut store).await?;
    ensure(now == before, || {
        format!("the leader key was {before:?}, and is {now:?}")
    })?;
    patroni.expect_undisturbed().await?;
    patroni.expect_takeover().await
}
