//! The remote zone is partitioned from home and from the API server for a minute. No read through
//! the group's Service fails, the home is unaffected, and the group catches up afterwards.

use standby_api::names::CONDITION_GROUPS_IN_SYNC;
use standby_api::reasons::GroupReason;
use standby_e2e::cluster::layout::HOSTS;
use standby_e2e::command::poll_until;
use standby_e2e::database::Database;
use standby_e2e::error::{Result, ensure};
use standby_e2e::limits::{FAILOVER_TIMEOUT, NODE_READY_TIMEOUT};
use standby_e2e::load::records::position;

use crate::runner::TestEnv;
use crate::support::groups::{self, GROUP, HOME_HOST, MEMBERS, REMOTE_HOST};

const DURATION_US: i64 = 60_000_000;
const GAP_MAX_MS: f64 = 2_000.0;
/// Half of the partition, because the status is not rewritten for every change of the lag.
const REPORTED_LAG_MIN_MS: i64 = 30_000;
/// The operator replaces an ordinary node as soon as its host is reported unreachable.
const EAGER_REPLACEMENT: &str = "  failover: {replaceAfterMs: 1000}\n";

pub async fn run(env: &TestEnv) -> Result<()> {
    let (link, _delay) = groups::separate_zones(env, HOME_HOST).await?;
    let mut fixture = groups::fixture(env, EAGER_REPLACEMENT).await?;
    let layout = env.cluster.layout;
    // The second reader's kube-proxy still reaches the API server, so it would see endpoints go.
    let readers = [
        groups::reader(&fixture.db, &layout.node_name(REMOTE_HOST)).await?,
        groups::reader(&fixture.db, &layout.clients()).await?,
    ];
    let before = groups::identities(&fixture.db).await?;

    fixture.mark_fault();
    let db = &fixture.db;
    let partition = link.partition().await?;
    fixture
        .expect_steady_writes("group partitioned", DURATION_US, GAP_MAX_MS)
        .await?;
    wait_for_ready_hosts(env, HOSTS.len() - 1).await?;
    expect_reported_lag(db).await?;
    db.wait_until_ready(FAILOVER_TIMEOUT).await?;

    drop(partition);
    groups::wait_for_members(db).await?;
    groups::wait_in_sync(db, GROUP, MEMBERS).await?;
    wait_for_ready_hosts(env, HOSTS.len()).await?;
    for reader in readers {
        reader.finish().await?;
    }
    let after = groups::identities(db).await?;
    ensure(after == before, || {
        format!("pods or volumes were replaced: {before:?}, then {after:?}")
    })?;
    fixture.expect_same_primary().await?;
    // The history check also verifies that every member has every write.
    fixture.finish().await.map(drop)
}

async fn wait_for_ready_hosts(env: &TestEnv, count: usize) -> Result<()> {
    poll_until(
        &format!("{count} Ready hosts"),
        NODE_READY_TIMEOUT,
        async || env.cluster.api.nodes_ready(count).await,
    )
    .await
}

/// Checks that the group is behind, and that the status says so.
async fn expect_reported_lag(db: &Database<'_>) -> Result<()> {
    let home = position(&db.target().await?).await?;
    let remote = position(&db.target_of(&format!("{GROUP}-ro")).await?).await?;
    ensure(remote < home, || {
        format!("the group is at {remote} and the home at {home}, so the partition has no effect")
    })?;
    db.wait_for_reason(CONDITION_GROUPS_IN_SYNC, GroupReason::Unreachable.as_str())
        .await?;
    db.wait_for_status("the status to report the lag", FAILOVER_TIMEOUT, |now| {
        let group = groups::status_of(now, GROUP)?;
        let lags = group.lag_ms >= Some(REPORTED_LAG_MIN_MS) && group.lag_bytes > Some(0);
        (lags && usize::try_from(group.ready_instances) == Ok(MEMBERS))
            .then_some(())
            .ok_or_else(|| format!("{group:?}"))
    })
    .await
}
