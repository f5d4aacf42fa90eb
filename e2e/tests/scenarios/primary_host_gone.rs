//! The primary's host loses power without closing any connection. The standby takes over, and the
//! old primary rejoins as a follower when its host returns.

use standby_e2e::audit::Audit;
use standby_e2e::error::{Result, ensure};
use standby_e2e::failover::{self, Fault};
use standby_e2e::product::Product;
use standby_e2e::workload::Load;

use crate::Stage;

/// A few seconds' worth of writes.
const WRITES_MEANWHILE: usize = 600;
/// Allows for a few real status changes.
const STATUS_WRITES_MAX: u64 = 12;

pub async fn run(stage: &Stage) -> Result<()> {
    let product = Product::create(&stage.cluster, &stage.namespace, "db").await?;
    let workload = Audit::start(&product).await?;

    failover::arrange(&product, Fault::PrimaryHostGone).await?;
    let (figures, _) = failover::measure(&product, &workload, Fault::PrimaryHostGone).await?;
    eprintln!("{}", failover::timeline(&figures));
    ensure(figures.from != figures.to, || {
        format!("{} is still primary", figures.from)
    })?;

    // The details about the unreachable host change on every reconcile. That must not cause status
    // writes.
    let before = stage.cluster.api.status_writes().await?;
    workload.more(WRITES_MEANWHILE).await?;
    let written = stage.cluster.api.status_writes().await? - before;
    ensure(before > 0 && written <= STATUS_WRITES_MAX, || {
        format!("the status was written {written} times during {WRITES_MEANWHILE} client writes")
    })?;

    failover::heal(&product, &figures).await?;
    workload.finish_clean(&stage.namespace).await.map(drop)
}
