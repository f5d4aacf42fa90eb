//! The manual's three-location manifest works as it is: a write at home is read in both groups.

use standby_api::names::CONDITION_GROUPS_IN_SYNC;
use standby_api::reasons::GroupReason;
use standby_e2e::error::Result;
use standby_e2e::load::records::Records;

use crate::runner::TestEnv;
use crate::support::groups;

const SAMPLE: &str = include_str!("../../../../docs/samples/replica-groups.yaml");

pub async fn run(env: &TestEnv) -> Result<()> {
    groups::label_hosts(env, ["frankfurt", "virginia", "singapore"]).await?;
    let db = env.database_with(SAMPLE).await?;
    let mut records = Records::new(100);
    records.write(&db.target().await?, 1).await?;
    for (group, instances) in [("us", 2), ("asia", 2)] {
        groups::wait_in_sync(&db, group, instances).await?;
        let service = db.target_of(&format!("{group}-ro")).await?;
        records.expect_copy(group, &service).await?;
    }
    db.wait_for_reason(CONDITION_GROUPS_IN_SYNC, GroupReason::InSync.as_str())
        .await
}
