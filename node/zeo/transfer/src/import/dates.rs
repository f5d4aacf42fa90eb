//! Finds the dates that an import gets wrong. A transaction's ID is its date and never decreases, so
//! one ID that is far ahead moves all later ones there.

use std::time::{SystemTime, UNIX_EPOCH};

use standby_zeo_protocol::Tid;

const DAY_SECONDS: f64 = 86_400.0;

/// The dates of the checked transactions.
#[derive(Default)]
pub(super) struct Dates {
    last: Option<Tid>,
    /// The most days by which renumbering moves a transaction.
    moved_days: f64,
}

impl Dates {
    pub fn add(&mut self, stored: Tid, assigned: Tid) {
        self.last = Some(assigned);
        if stored != assigned {
            let days = (assigned.to_unix() - stored.to_unix()) / DAY_SECONDS;
            self.moved_days = self.moved_days.max(days);
        }
    }

    /// Describes the errors of a day or more.
    pub fn warning(&self, now: SystemTime) -> Option<String> {
        let now = now.duration_since(UNIX_EPOCH).unwrap_or_default();
        let ahead_days = (self.last?.to_unix() - now.as_secs_f64()) / DAY_SECONDS;
        let moved_days = self.moved_days;
        let mut problems = Vec::new();
        if moved_days >= 1.0 {
            problems.push(format!(
                "renumbering makes modification dates up to {moved_days:.0} days later"
            ));
        }
        if ahead_days >= 1.0 {
            problems.push(format!(
                "the last transaction is {ahead_days:.0} days in the future. Until then, new commits get \
                 that date too, and scheduled packs keep their history"
            ));
        }
        (!problems.is_empty()).then(|| problems.join(", and "))
    }
}
