//! Renders the output of the verbs that modify a cluster.

use standby_api::OrderOutcome;

use crate::document::{ChangeDocument, OutcomeDocument};
use crate::text::one_line;

/// Renders the request, its notes, the patch of a dry run, and the outcome if there is one.
pub(super) fn change(document: &ChangeDocument) -> String {
    let name = document.header.full_name();
    let suffix = match (document.changed, document.dry_run) {
        (false, _) => " (nothing to change)",
        (true, true) => " (dry run)",
        (true, false) => "",
    };
    let mut parts = vec![format!("{name}: {}{suffix}\n", document.message)];
    for note in &document.notes {
        parts.push(format!("note: {}\n", one_line(note)));
    }
    if let (true, Some(patch)) = (document.dry_run, &document.patch) {
        parts.push(format!("{patch:#}\n"));
    }
    parts.extend(document.outcome.as_ref().map(outcome));
    parts.concat()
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
