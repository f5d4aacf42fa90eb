//! Starts packs at the times of `--zeo-pack-schedule`.

use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use croner::Cron;
use jiff::Timestamp;
use jiff::tz::TimeZone;
use tokio::time::sleep;

use super::run::start;
use crate::clock::unix_now;
use crate::limits::SCHEDULE_POLL;
use crate::shared::Shared;

const DAY_SECONDS: f64 = 86_400.0;

/// Packs at each scheduled time at which this node is the primary. Never returns.
pub(crate) async fn run_schedule(shared: &Arc<Shared>) {
    let options = &shared.options;
    while let Some(due) = options.pack_schedule.as_ref().and_then(next_time) {
        while let Ok(remaining) = Duration::try_from(due.duration_since(Timestamp::now())) {
            sleep(remaining.min(SCHEDULE_POLL)).await;
        }
        let Some(term) = shared.current_term() else {
            continue;
        };
        let time = unix_now() - f64::from(options.pack_keep_days) * DAY_SECONDS;
        if let Err(error) = start(shared, term, time, "schedule".to_owned()) {
            tracing::warn!(%error, "skipped a scheduled pack");
        }
    }
    pending::<()>().await;
}

fn next_time(schedule: &Cron) -> Option<Timestamp> {
    let now = Timestamp::now().to_zoned(TimeZone::UTC);
    match schedule.find_next_occurrence(&now, false) {
        Ok(next) => Some(next.timestamp()),
        Err(error) => {
            tracing::warn!(%error, "--zeo-pack-schedule has no next time");
            None
        }
    }
}
