//! Where kube-proxy applies a change up to 10 s late, as on GKE, `serviceDelaySeconds` keeps a
//! switchover and a rolling update from failing any request through `-rw` or `-ha`.

use std::time::Duration;

use standby_e2e::error::Result;
use standby_e2e::load::application::{Address, Application};
use standby_e2e::load::default_client::DefaultClient;
use standby_e2e::{faults, images, operator, paths};

use crate::runner::{OPERATORS, TestEnv};
use crate::support::planned_changes::{Change, SETTINGS, expect_no_failure};

pub const TIMEOUT: Duration = Duration::from_mins(8);
const DELAY: Duration = Duration::from_secs(10);
/// A former primary has closed all its connections by then.
const LINGER: Duration = Duration::from_secs(16);

pub async fn run(env: &TestEnv) -> Result<()> {
    let cluster = &env.cluster;
    let chart = paths::chart();
    let value = format!("--set=serviceDelaySeconds={}", DELAY.as_secs());
    operator::deploy_with(cluster, &chart, images::TAG, OPERATORS, &[&value]).await?;
    let result = Box::pin(check(env)).await;
    operator::deploy(cluster, &chart, images::TAG, OPERATORS).await?;
    result
}

async fn check(env: &TestEnv) -> Result<()> {
    let db = env.database("db").await?;
    let _slow = faults::slow_service_updates(db.cluster, DELAY).await?;
    for change in [Change::Switchover, Change::RollingUpdate] {
        let mut clients = Vec::new();
        for (name, address) in [
            ("-rw", Address::ReadWrite),
            ("-ha", Address::HighAvailability),
        ] {
            let application = Application::new(&db).await?;
            let endpoints = address.endpoints(&db).await?;
            clients.push((
                name,
                DefaultClient::start_as(application, &endpoints, SETTINGS).await?,
            ));
        }
        Box::pin(expect_no_failure(&db, change, clients, LINGER)).await?;
    }
    Ok(())
}
