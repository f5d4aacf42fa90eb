//! The cluster scales from three nodes to four, two and three while writes continue. Further
//! scaling completes even though the primary is killed halfway.

use serde_json::json;
use standby_e2e::database::NODE_CONTAINER;
use standby_e2e::error::{Result, ensure};
use standby_e2e::faults;
use standby_e2e::limits::CLUSTER_READY_TIMEOUT;

use crate::runner::TestEnv;

const GAP_MAX_MS: f64 = 5_000.0;

pub async fn run(env: &TestEnv) -> Result<()> {
    let mut fixture = env.fixture().await?;
    for (instances, dies) in [
        (4_usize, false),
        (2, false),
        (3, false),
        (5, true),
        (3, true),
    ] {
        fixture.reset_baseline().await?;
        fixture
            .db
            .patch_spec(&json!({ "instances": instances }))
            .await?;
        if dies {
            faults::kill_container(&env.cluster, &fixture.primary, NODE_CONTAINER)?;
        }
        fixture
            .db
            .wait_for_status(
                "the requested number of healthy nodes",
                CLUSTER_READY_TIMEOUT,
                |now| {
                    let healthy = now.nodes.iter().filter(|node| node.healthy).count();
                    if now.nodes.len() == instances && healthy == instances {
                        Ok(())
                    } else {
                        Err(format!("{healthy} of {} are healthy", now.nodes.len()))
                    }
                },
            )
            .await?;
        let and = if dies { ", primary killed" } else { "" };
        let title = format!("{instances} instances{and}");
        let gap_ms = fixture.wait_for_writes(&title).await?;
        ensure(gap_ms < GAP_MAX_MS, || {
            format!("writes paused for {gap_ms:.0} ms")
        })?;
    }
    fixture.finish().await.map(drop)
}
