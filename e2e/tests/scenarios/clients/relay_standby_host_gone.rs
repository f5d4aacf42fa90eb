//! The standby's host loses power under a client with default settings at the recommended address.
//! Its writes pause until a replica has replaced the standby, and none fails.

use std::time::Duration;

use standby_e2e::database::{RELAY, manifest};
use standby_e2e::error::Result;
use standby_e2e::faults::host_of;
use standby_e2e::load::application::Address;
use standby_e2e::load::default_client::{DefaultClient, Settings};
use standby_workload::{Load, now_us};

use crate::runner::TestEnv;

const WRITES: usize = 200;
const SETTINGS: Settings = Settings {
    // The manual's longest deadline. A client that is stuck on the silent host exceeds any.
    deadline: Duration::from_secs(5),
    observe: true,
};

pub async fn run(env: &TestEnv) -> Result<()> {
    let db = env.database_with(&(manifest("db") + RELAY)).await?;
    db.wait_for_relays().await?;
    let spared = host_of(db.cluster, &db.replica().await?)?.node();
    let client = DefaultClient::start(&db, Address::Relay, &spared, SETTINGS).await?;
    client.wait_for_acks(WRITES).await?;

    let host = host_of(db.cluster, &db.standby().await?)?;
    let fault_us = now_us();
    host.power_off().await?;
    client.wait_for_acks(WRITES).await?;
    client.report_gap("standby's host down", fault_us)?;
    client
        .finish_without_failure(&db, "standby's host down")
        .await
}
