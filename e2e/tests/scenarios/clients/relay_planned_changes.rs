//! Through the relay, a client with default settings has no failed request in a switchover, a drain
//! of its own host, or a rolling update that also replaces the relays.

use std::time::Duration;

use standby_e2e::error::Result;
use standby_e2e::faults::host_of;
use standby_e2e::load::application::Address;
use standby_e2e::load::default_client::DefaultClient;

use crate::runner::TestEnv;
use crate::support::planned_changes::{Change, SETTINGS, expect_no_failure};

/// A former primary has closed all its connections by then.
const LINGER: Duration = Duration::from_secs(5);

pub async fn run(env: &TestEnv) -> Result<()> {
    let db = env.relayed_database().await?;
    let address = Address::of_relay(&db).await?;
    for change in [Change::Switchover, Change::Drain, Change::RollingUpdate] {
        let host = host_of(db.cluster, &db.primary().await?)?.node();
        let client = DefaultClient::start(&db, address, &host, SETTINGS).await?;
        Box::pin(expect_no_failure(
            &db,
            change,
            vec![("the relay", client)],
            LINGER,
        ))
        .await?;
    }
    Ok(())
}
