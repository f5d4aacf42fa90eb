//! Renders the output of the verbs that modify a cluster.

use jiff::Timestamp;
use standby_api::OrderOutcome;

use super::Render;
use crate::document::{ChangeDocument, OutcomeDocument};
use crate::text::one_line;

/// Renders the request, its notes, the patch of a dry run, and the outcome if there is one.
impl Render for ChangeDocument {
    fn render(&self, _: Timestamp) -> String {
        let name = self.header.full_name();
        let suffix = match (self.changed, self.dry_run) {
            (false, _) => " (nothing to change)",
            (true, true) => " (dry run)",
            (true, false) => "",
        };
        let mut parts = vec![format!("{name}: {}{suffix}\n", self.message)];
        for note in &self.notes {
            parts.push(format!("note: {}\n", one_line(note)));
        }
        if let (true, Some(patch)) = (self.dry_run, &self.patch) {
            parts.push(format!("{patch:#}\n"));
        }
        parts.extend(self.outcome.as_ref().map(outcome));
        parts.concat()
    }
}

/// Renders the outcome of a request as one line.
#[must_use]
pub fn outcome(outcome: &OutcomeDocument) -> String {
    let word = match outcome.outcome {
        OrderOutcome::Done => "done",
        OrderOutcome::Accepted => "accepted",
        OrderOutcome::Refused => "refused",
        OrderOutcome::Void => "void",
    };
    format!("{word}: {}\n", one_line(&outcome.reason))
}
