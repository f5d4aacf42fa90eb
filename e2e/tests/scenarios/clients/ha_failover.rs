//! Through `-ha`, a client with default settings has no failed request and no ended watch when the
//! primary is killed, stopped or cut off, nor when the old primary returns.

use std::time::Duration;

use standby_e2e::database::{Database, NODE_CONTAINER, unthrottled_manifest};
use standby_e2e::error::{Result, ensure};
use standby_e2e::faults::{self, FaultGuard};
use standby_e2e::limits::CLUSTER_READY_TIMEOUT;
use standby_e2e::load::application::Address;
use standby_e2e::load::default_client::{DefaultClient, Settings};
use standby_e2e::operator::operator_pods;
use standby_workload::{Load, now_us};

use crate::runner::TestEnv;

const WRITES: usize = 200;
const SETTINGS: Settings = Settings {
    // Longer than the server's timeout, so that every failure is the server's.
    deadline: Duration::from_secs(10),
    observe: true,
};

#[derive(Clone, Copy, Debug)]
enum Failure {
    Killed,
    Stopped,
    CutOff,
}

pub async fn run(env: &TestEnv) -> Result<()> {
    let db = env.database_with(&unthrottled_manifest("db")).await?;
    for failure in [Failure::Killed, Failure::Stopped, Failure::CutOff] {
        Box::pin(check(&db, failure)).await?;
    }
    Ok(())
}

async fn check(db: &Database<'_>, failure: Failure) -> Result<()> {
    let host = faults::host_of(db.cluster, &db.standby().await?)?.node();
    let client = DefaultClient::start(db, Address::HighAvailability, &host, SETTINGS).await?;
    client.wait_for_acks(WRITES).await?;

    let (before, fault_us) = (db.status().await?, now_us());
    let guards = inject(db, failure).await?;
    let failover = db
        .wait_for_failover_after(before.epoch.unwrap_or(0))
        .await?;
    ensure(failover.from != failover.to, || {
        format!("the primary did not change: {failover:?}")
    })?;
    client.wait_for_acks(WRITES).await?;
    client.report_gap(&format!("{failure:?}"), fault_us)?;
    drop(guards);
    db.wait_until_healthy(&before.primary.unwrap_or_default())
        .await?;
    db.wait_until_ready(CLUSTER_READY_TIMEOUT).await?;
    client.wait_for_acks(WRITES).await?;

    let (failed, ended) = (client.failures(0), client.ended_watches());
    ensure(failed.is_empty() && ended.is_empty(), || {
        format!("{failure:?}: requests failed with {failed:?}, and watches ended with {ended:?}")
    })?;
    let verdict = client.finish(&db.target().await?).await?;
    ensure(verdict.is_clean(), || format!("{failure:?}: {verdict:?}"))
}

async fn inject(db: &Database<'_>, failure: Failure) -> Result<Vec<FaultGuard>> {
    let (cluster, primary) = (db.cluster, db.primary().await?);
    match failure {
        Failure::Killed => {
            faults::kill_container(cluster, &primary, NODE_CONTAINER).map(|()| Vec::new())
        }
        Failure::Stopped => {
            faults::stop_container(cluster, &primary, NODE_CONTAINER).map(|it| vec![it])
        }
        Failure::CutOff => {
            let mut others = vec![db.standby().await?, db.replica().await?];
            others.extend(operator_pods(cluster).await?);
            faults::isolate(cluster, &primary, &others).await
        }
    }
}
