//! Through `-ha`, a client with default settings has no failed request and no ended watch when the
//! primary is killed, stopped or cut off, nor when the old primary returns. That holds also on a data
//! plane that resets the connections to an address which leaves the Service.

use std::time::Duration;

use kube::ResourceExt;
use standby_e2e::command::poll_until;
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
    let checks = async {
        for failure in [Failure::Killed, Failure::Stopped, Failure::CutOff] {
            Box::pin(check(&db, failure)).await?;
        }
        Ok(())
    };
    tokio::select! {
        result = checks => result,
        Err(error) = faults::forget_vanished_endpoints(db.cluster, &db.namespace, "db-ha") => Err(error),
    }
}

async fn check(db: &Database<'_>, failure: Failure) -> Result<()> {
    let host = faults::host_of(db.cluster, &db.standby().await?)?.node();
    let client = Box::pin(start_on_standby(db, &host)).await?;
    client.wait_for_acks(WRITES).await?;

    let before = db.status().await?;
    let fault_us = now_us();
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

    let ended = client.ended_watches();
    ensure(ended.is_empty(), || {
        format!("{failure:?}: watches ended with {ended:?}")
    })?;
    client
        .finish_without_failure(db, &format!("{failure:?}"))
        .await
}

/// Starts clients until one reaches the standby, which leaves the Service when it is promoted.
async fn start_on_standby(db: &Database<'_>, host: &str) -> Result<DefaultClient> {
    let targets = db.targets_of_pods().await?;
    let mut standby = targets[&db.standby().await?.name_any()]
        .quick_client()
        .await?;
    let status = standby.status().await?;
    let wanted = status.header().map(etcd_client::ResponseHeader::member_id);
    poll_until(
        "a client of the standby",
        CLUSTER_READY_TIMEOUT,
        async || {
            let client = DefaultClient::start(db, Address::HighAvailability, host, SETTINGS).await;
            let client = client.map_err(|error| error.to_string())?;
            let is_on_standby = Some(client.member()) == wanted;
            is_on_standby
                .then_some(client)
                .ok_or_else(|| "it reached the replica".to_owned())
        },
    )
    .await
}

async fn inject(db: &Database<'_>, failure: Failure) -> Result<Vec<FaultGuard>> {
    let cluster = db.cluster;
    let primary = db.primary().await?;
    match failure {
        Failure::Killed => {
            faults::kill_container(cluster, &primary, NODE_CONTAINER).map(|()| Vec::new())
        }
        Failure::Stopped => {
            faults::stop_container(cluster, &primary, NODE_CONTAINER).map(|fault| vec![fault])
        }
        Failure::CutOff => {
            let mut others = vec![db.standby().await?, db.replica().await?];
            others.extend(operator_pods(cluster).await?);
            faults::isolate(cluster, &primary, &others).await
        }
    }
}
