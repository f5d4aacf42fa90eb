//! Automatic compaction and the quota's alert. Time is simulated.

use std::time::Duration;

use tokio::time::sleep;

use super::*;
use crate::interface::compaction::compact;
use crate::interface::retention::Retention;
use crate::limits::COMPACTION_RETENTION_MS;

const QUOTA_BYTES: u64 = 16 << 20;
const DEFAULT: Retention = Retention::UntilNearQuota(COMPACTION_RETENTION_MS);
/// `StandbyQuotaFillingUp` fires above this, and the operator expands volumes from it on.
const ALERT_PERCENT: u64 = 80;
/// How long the alert waits.
const ALERT_FOR: Duration = Duration::from_mins(15);

impl Fixture {
    fn compacting(retention: Retention) -> Self {
        let f = Self::with_quota(Some(QUOTA_BYTES));
        tokio::spawn(compact(f.node.clone(), retention));
        f
    }

    /// Rewrites one of 20 keys.
    async fn rewrite(&self) {
        let key = format!("key-{}", self.node.view().current_revision() % 20);
        self.put(put(&key, &"v".repeat(8 << 10))).await.unwrap();
    }

    /// What the alert reads.
    fn quota_percent(&self) -> u64 {
        self.node.view().retained_bytes() * 100 / QUOTA_BYTES
    }

    /// Slowly writes twice the quota, and returns the highest percentage of it that was used.
    async fn peak_of_a_slow_writer(&self) -> u64 {
        let mut peak = 0;
        for _ in 0..4_096 {
            self.rewrite().await;
            peak = peak.max(self.quota_percent());
            sleep(Duration::from_secs(10)).await;
        }
        peak
    }
}

#[tokio::test(start_paused = true)]
async fn the_default_compaction_keeps_a_slow_writer_below_the_alert() {
    let peak = Fixture::compacting(DEFAULT).peak_of_a_slow_writer().await;
    assert!((74..ALERT_PERCENT).contains(&peak), "{peak} %");
}

#[tokio::test(start_paused = true)]
async fn the_history_of_a_burst_is_compacted_before_the_alert_fires() {
    let f = Fixture::compacting(DEFAULT);
    // Without writes, this task drives a compaction's deletions.
    tokio::spawn(f.node.clone().run_leases());
    f.rewrite().await;
    // The compaction that the burst causes frees almost nothing, and no write follows it.
    sleep(ALERT_FOR).await;
    while f.quota_percent() <= ALERT_PERCENT {
        f.rewrite().await;
    }
    sleep(ALERT_FOR).await;
    assert!(f.quota_percent() < 5, "{} %", f.quota_percent());
}

#[tokio::test(start_paused = true)]
async fn a_configured_retention_is_cut_only_after_the_alert() {
    let f = Fixture::compacting(Retention::Milliseconds(24 * 3_600_000));
    let peak = f.peak_of_a_slow_writer().await;
    assert!((87..92).contains(&peak), "{peak} %");
}
