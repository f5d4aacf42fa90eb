//! Renders `plan`.

use jiff::Timestamp;
use standby_api::{UpgradeState, UpgradeStatus};

use super::cluster::{headline, options};
use super::table::{pairs, table};
use super::{Render, pending_requests};
use crate::document::PlanDocument;
use crate::text::one_line;

/// Renders the operator's next steps with their reasons.
impl Render for PlanDocument {
    fn render(&self, _: Timestamp) -> String {
        let mut rows = vec![("Cluster", self.header.full_name())];
        rows.extend(headline(self.phase.as_deref(), self.why.as_deref()));
        if self.paused {
            let text = "yes: no step is executed until `kubectl standby resume`";
            rows.push(("Paused", text.into()));
        }
        let pending = pending_requests(&self.requests);
        if !pending.is_empty() {
            rows.push(("Requested", pending));
        }
        if !self.current {
            let text = "the spec has changed since this plan was made";
            rows.push(("Note", text.into()));
        }
        let next = match (self.next.is_empty(), self.paused) {
            // The administrator may have something to do, which the row `Why` then names.
            (true, _) => "\nThe operator plans no step.\n",
            (false, true) => "\nSteps if resumed:\n",
            (false, false) => "\nNext steps:\n",
        };
        let mut parts = vec![pairs(rows), next.to_owned()];
        for (number, step) in self.next.iter().enumerate() {
            let action = one_line(&step.action);
            let why = one_line(&step.why);
            parts.push(format!(
                "{:>3}. {action}\n     because: {why}\n",
                number + 1
            ));
        }
        let options = options(&self.header, &self.options);
        parts.extend(options.map(|options| format!("\n{options}")));
        parts.concat()
    }
}

/// Renders each cluster's place in an upgrade of the node image, unless all have completed it.
pub(super) fn upgrade(documents: &[PlanDocument]) -> String {
    let mut upgrades: Vec<(&PlanDocument, &UpgradeStatus)> = documents
        .iter()
        .filter_map(|document| Some((document, document.upgrade.as_ref()?)))
        .collect();
    let complete = UpgradeState::Complete.as_str();
    if upgrades
        .iter()
        .all(|(_, upgrade)| upgrade.state == complete)
    {
        return String::new();
    }
    upgrades.sort_by_key(|(document, _)| document.wave);
    let rows = upgrades.into_iter().map(|(document, upgrade)| {
        vec![
            document.wave.to_string(),
            document.header.full_name(),
            upgrade.image.clone(),
            upgrade.state.clone(),
            upgrade.message.clone(),
        ]
    });
    let header = ["WAVE", "CLUSTER", "IMAGE", "STATE", "WHY"];
    format!("\nUpgrade:\n{}", table(&header, rows))
}
