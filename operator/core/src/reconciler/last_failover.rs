//! Stores the record of a failover with the view that decides it. The status is written later, and
//! the leader may be gone by then.

use standby_api::{FailoverStatus, StandbyView};
use standby_core::View;

use super::Reconciler;
use super::record::ViewWrite;
use crate::model::Moment;
use crate::status::failover_row;
use crate::status::fields::{truncate, truncate_text};

/// The annotation of the view object that holds the last row of `status.failovers`.
const ANNOTATION: &str = "standby.dev/last-failover";
/// The status schema's maximum length of a node's name. A fault's is no lower.
const NAME_CHARS_MAX: usize = 63;

impl Reconciler {
    /// Adds the running failover to the write of `next`, if that view promotes its new primary.
    pub(super) fn store_failover(&self, write: &mut ViewWrite, next: &View, moment: Moment) {
        if let Some(failover) = &self.tracker.failover
            && failover.from.next() == next.epoch
            && failover.new == next.primary.name
        {
            let (ViewWrite::Create(object) | ViewWrite::Replace(object)) = write;
            let text = serde_json::json!(failover_row(failover, moment)).to_string();
            let annotations = object.metadata.annotations.get_or_insert_default();
            annotations.insert(ANNOTATION.to_owned(), text);
        }
    }

    /// Adds a failover that another leader recorded but did not report to the status, and counts it
    /// toward the rate limit.
    pub(super) fn recover_failover(&mut self, object: &StandbyView, moment: Moment) {
        let (Some(status), Some(row)) = (&mut self.status, stored(object)) else {
            return;
        };
        let own = self.tracker.failover.as_ref();
        let is_own = own.is_some_and(|own| u64::try_from(row.epoch) == Ok(own.from.next().0));
        if !is_own && status.failovers.iter().all(|known| known.epoch < row.epoch) {
            self.tracker.restore_failover(&row, moment);
            status.failovers.insert(0, row);
        }
    }
}

/// A malformed annotation is ignored, and long texts are shortened, so that it can block neither a
/// failover nor the status.
fn stored(object: &StandbyView) -> Option<FailoverStatus> {
    let text = object.metadata.annotations.as_ref()?.get(ANNOTATION)?;
    let row: FailoverStatus = serde_json::from_str(text).ok()?;
    (row.epoch <= object.spec.epoch).then(|| FailoverStatus {
        fault: truncate(&row.fault, NAME_CHARS_MAX),
        reason: truncate_text(&row.reason),
        from: truncate(&row.from, NAME_CHARS_MAX),
        to: truncate(&row.to, NAME_CHARS_MAX),
        ..row
    })
}
