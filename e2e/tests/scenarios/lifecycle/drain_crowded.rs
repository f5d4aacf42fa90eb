//! A host that runs two or all three nodes on local volumes is drained. The drain evicts one node
//! and then blocks, and writes continue on the other two.

use std::time::Duration;

use standby_e2e::cluster::layout::HOSTS;
use standby_e2e::database::manifest;
use standby_e2e::error::{Error, Result, ensure};

use crate::runner::TestEnv;

/// Long enough for three eviction attempts; kubectl retries every five seconds.
const DRAIN_FOR: Duration = Duration::from_secs(12);
const GAP_MAX_MS: f64 = 5_000.0;

pub async fn run(env: &TestEnv) -> Result<()> {
    drain_one_of(env, 2).await?;
    drain_one_of(env, 1).await
}

async fn drain_one_of(env: &TestEnv, hosts: usize) -> Result<()> {
    let cluster = &env.cluster;
    for closed in &HOSTS[hosts..] {
        let host = cluster.layout.node_name(*closed);
        cluster.api.kubectl(&["cordon", &host]).await?;
    }
    let text = manifest(&format!("on-{hosts}"));
    let fixture = env.fixture_with(&text).await?;
    let rows = fixture.before.nodes.iter();
    let mut used: Vec<&str> = rows.filter_map(|row| row.host.as_deref()).collect();
    used.sort_unstable();
    let [_, crowded, _] = used[..] else {
        return Err(Error::Unexpected(format!(
            "expected three nodes, found them on {used:?}"
        )));
    };
    let drained = fixture.db.drain(crowded, DRAIN_FOR).await;
    let waits = drained
        .as_ref()
        .is_err_and(|error| error.to_string().contains("disruption budget"));
    ensure(waits, || format!("the drain was not blocked: {drained:?}"))?;
    let rows = fixture.db.status().await?.nodes;
    let left = rows.iter().filter(|row| row.healthy).count();
    ensure(left == 2, || {
        format!("expected two healthy nodes after the drain: {rows:?}")
    })?;
    let gap_ms = fixture
        .wait_for_writes(&format!("one of {hosts} hosts drained"))
        .await?;
    ensure(gap_ms < GAP_MAX_MS, || {
        format!("writes paused for {gap_ms:.0} ms")
    })?;
    fixture.finish().await.map(drop)
}
