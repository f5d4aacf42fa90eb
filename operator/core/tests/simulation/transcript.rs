//! The transcript: what the operator planned and why, for snapshots and for failure messages.

use std::fmt::Write as _;

use standby_api::reasons::EventType;
use standby_operator_core::model::Action;
use standby_operator_core::plan::{Plan, RolloutStep};

use super::{Sim, WriteCounts};
use crate::support::assert_snapshot;

impl Sim {
    /// Adds a heading for a user action or fault.
    pub fn note(&mut self, what: &str) {
        writeln!(self.text, "== {what}").expect("write to a string");
        self.last.clear();
    }

    pub fn clear_transcript(&mut self) {
        self.text.clear();
        self.writes = WriteCounts::default();
    }

    /// Adds a plan unless it repeats the previous one. View pushes and role labels are omitted.
    pub(super) fn transcribe(&mut self, plan: &Plan) {
        let mut lines = vec![format!("{}: {}", plan.phase, plan.why)];
        for planned in &plan.actions {
            let is_omitted = match &planned.action {
                Action::PushView { .. } | Action::LabelPod { .. } => true,
                Action::PublishEndpoint { node, .. } => self.published.as_ref() == Some(node),
                Action::WithdrawEndpoint => self.published.is_none(),
                _ => false,
            };
            if !is_omitted {
                lines.push(format!("- {}\n    because {}", planned.action, planned.why));
            }
        }
        for event in &plan.events {
            if event.kind == EventType::Warning {
                lines.push(format!("! {}: {}", event.reason, event.message));
            }
        }
        if let RolloutStep::Waiting { left, why, .. } = &plan.rollout {
            lines.push(format!("~ {left} to be replaced: {why}"));
        }
        for group in &plan.groups {
            let members = group.members.iter().filter(|member| member.serving);
            let serving: Vec<&str> = members.map(|member| member.name.as_str()).collect();
            let serving = serving.join(", ");
            lines.push(format!(
                "{}: {}, serving [{serving}]",
                group.name, group.state
            ));
        }
        let text = lines.join("\n") + "\n";
        if text != self.last {
            self.text += &text;
            self.last = text;
            self.changed = true;
        }
    }

    /// Compares the transcript and the write availability with `tests/snapshots/replay/NAME.snap`.
    pub fn assert_transcript(&self, name: &str) {
        let WriteCounts { succeeded, blocked } = self.writes;
        let text = format!(
            "{}== writes succeeded in {succeeded} steps and were blocked in {blocked}\n",
            self.text
        );
        assert_snapshot("replay", name, &text);
    }
}
