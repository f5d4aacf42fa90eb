//! The failover history in `status.failovers`.

use std::cmp::Reverse;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::MicroTime;
use standby_api::{FailoverStatus, FailoverSteps, names};
use standby_core::Micros;

use super::fields::truncate_text;
use super::inputs::Inputs;
use crate::model::{Moment, saturating_i64};
use crate::tracker::Failover;

/// The stored history merged with the tracker's latest failover, newest first.
pub(super) fn rows(inputs: Inputs<'_>) -> Vec<FailoverStatus> {
    let mut rows = inputs
        .previous
        .map_or_default(|status| status.failovers.clone());
    // A failover whose view was never recorded did not happen.
    if let Some(failover) = &inputs.tracker.failover
        && failover.recorded.is_some()
    {
        let row = row(failover, inputs.moment);
        match rows.iter_mut().find(|stored| stored.epoch == row.epoch) {
            // Keep the first timestamp, since the wall clock may have been adjusted.
            Some(stored) => {
                let time = stored.time.clone();
                *stored = FailoverStatus { time, ..row };
            }
            None => rows.push(row),
        }
    }
    rows.sort_by_key(|row| Reverse(row.epoch));
    rows.truncate(names::FAILOVERS_MAX);
    rows
}

/// The row of one failover.
pub(crate) fn row(failover: &Failover, moment: Moment) -> FailoverStatus {
    let offset_ms = |at: Micros| saturating_i64(at.since(failover.noticed).as_millis());
    FailoverStatus {
        epoch: saturating_i64(failover.from.next().0),
        fault: failover.reason.as_str().to_owned(),
        reason: truncate_text(&failover.why),
        from: failover.old.clone(),
        to: failover.new.clone(),
        time: MicroTime(moment.wall_at(failover.noticed)),
        steps: FailoverSteps {
            detected_ms: Some(offset_ms(failover.detected)),
            view_recorded_ms: failover.recorded.map(offset_ms),
            promoted_ms: failover.promoted.map(offset_ms),
            announced_ms: failover.published.map(offset_ms),
            synchronous_again_ms: failover.synchronous.map(offset_ms),
        },
        total_ms: failover.synchronous.map(offset_ms),
        unavailable_ms: failover
            .unavailable()
            .map(|span| saturating_i64(span.as_millis())),
    }
}
