//! The primary's host loses power without closing any connection. With the documented TCP settings
//! and `server-sync`, every ZEO client moves to the new primary while the host is still down.

use standby_e2e::error::{Result, ensure};
use standby_e2e::failover::{self, Fault};
use standby_e2e::faults::host_of;
use standby_e2e::load::zeo::{Role, ServerSync};

use crate::runner::TestEnv;

/// Allows for a client that first reconnects to the dead host, and is below the 60 s after which a
/// client's own heartbeat would reveal the loss.
const CLIENT_GAP_MAX_MS: f64 = 20_000.0;

pub async fn run(env: &TestEnv) -> Result<()> {
    let mut fixture = env.bank(ServerSync::All).await?;
    failover::arrange(&fixture.db, Fault::PrimaryHostGone).await?;
    fixture.reset_baseline().await?;
    host_of(&env.cluster, &fixture.primary)?.power_off().await?;
    fixture.wait_for_writes("primary's host down").await?;
    fixture.wait_for_failover().await?;
    let gap_ms = fixture.load.slowest_writer_ms(fixture.fault_us());
    ensure(gap_ms < CLIENT_GAP_MAX_MS, || {
        format!("a client paused for {gap_ms:.0} ms")
    })?;
    fixture.load.wait_for_reads(&Role::ALL, |_| true).await?;
    fixture.finish().await.map(drop)
}
