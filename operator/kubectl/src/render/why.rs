//! Renders `why`.

use jiff::Timestamp;

use super::Render;
use super::table::{or_none, pairs, table, yes_no};
use crate::document::WhyDocument;
use crate::verdict::Failover;

/// Renders the failover state and the promotability of each node.
impl Render for WhyDocument {
    fn render(&self, _: Timestamp) -> String {
        let primary = or_none(self.primary.as_deref());
        let primary = match self.epoch {
            Some(epoch) => format!("{primary} (epoch {epoch})"),
            None => primary,
        };
        let verdict = &self.failover;
        let summary = pairs([
            ("Cluster", self.header.full_name()),
            ("Primary", primary),
            (
                "Failover",
                format!("{}: {}", label(verdict.verdict), verdict.why),
            ),
        ]);
        if self.candidates.is_empty() {
            return summary;
        }
        let rows = self.candidates.iter().map(|node| {
            let reason = if node.fenced && !node.promotable {
                format!("fenced; {}", node.reason)
            } else {
                node.reason.clone()
            };
            let health = if node.healthy {
                node.health_reason.clone()
            } else {
                format!("NOT HEALTHY: {}", node.health_reason)
            };
            vec![
                node.name.clone(),
                node.role.as_str().to_owned(),
                yes_no(node.promotable),
                reason,
                health,
            ]
        });
        let nodes = table(&["NODE", "ROLE", "PROMOTABLE", "WHY", "HEALTH"], rows);
        format!("{summary}\n{nodes}")
    }
}

fn label(verdict: Failover) -> &'static str {
    match verdict {
        Failover::NotNeeded => "not needed",
        Failover::InProgress => "in progress",
        Failover::Suspected => "suspected, not confirmed",
        Failover::Blocked => "blocked",
        Failover::AwaitingManualPromotion => "waiting for manual promotion",
        Failover::Impossible => "at risk",
        Failover::Off => "off",
        Failover::Unknown => "unknown",
    }
}
