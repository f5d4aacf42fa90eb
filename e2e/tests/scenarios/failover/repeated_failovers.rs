//! The primary is killed each time the cluster is Ready, until every node has been primary. No
//! write is lost.

use std::collections::BTreeSet;

use standby_e2e::database::NODE_CONTAINER;
use standby_e2e::error::{Result, ensure};
use standby_e2e::faults;

use crate::runner::TestEnv;

/// An upper bound; three nodes rotate much sooner.
const KILLS: usize = 8;

pub async fn run(env: &TestEnv) -> Result<()> {
    let mut fixture = env.fixture().await?;
    let mut led = BTreeSet::from([fixture.primary_name()]);
    for _ in 0..KILLS {
        faults::kill_container(&env.cluster, &fixture.primary, NODE_CONTAINER)?;
        fixture.wait_for_writes("primary killed").await?;
        fixture.wait_for_failover().await?;
        for node in &fixture.before.nodes {
            fixture.db.wait_until_healthy(&node.name).await?;
        }
        fixture.reset_baseline().await?;
        led.insert(fixture.primary_name());
        if led.len() == fixture.before.nodes.len() {
            break;
        }
    }
    ensure(led.len() == fixture.before.nodes.len(), || {
        format!("only {led:?} became primary")
    })?;
    fixture.finish().await.map(drop)
}
