//! The state machine of one group's trials. `rules/rollout/trial.rs` explains the model.
//!
//! The status stores a [`Trial`], so a new leader continues it. Its [`TrialState`] is not stored,
//! because it is relative to the current spec, which the user may edit at any time.

use standby_api::HealthyPodSpec;

use crate::resources::pod::built_from;
use crate::spec::validate::{PodHistory, TrialState, ValidatedCluster};

/// What has happened to the pod spec of a group.
pub(super) enum Event<'a> {
    /// A node is healthy with the current spec while the cluster takes writes.
    Passed,
    /// The pods show that this spec works, although no trial has recorded it.
    Found(HealthyPodSpec),
    /// The current spec has failed on `node`.
    Failed {
        node: &'a String,
        works_elsewhere: bool,
    },
    /// That failure was not the fault of the spec.
    Excused,
    /// No node is left on which the current spec could fail.
    Finished,
}

/// A group's entries in `status.rollout.lastHealthy` and `status.rollout.previous`.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Trial {
    pub last_healthy: Option<HealthyPodSpec>,
    pub previous: Option<HealthyPodSpec>,
}

impl Trial {
    /// Where the trial of `spec` stands, and the earlier specs that pods may have.
    pub(super) fn history(&self, spec: &ValidatedCluster) -> PodHistory {
        let Some(entry) = &self.last_healthy else {
            return PodHistory::default();
        };
        let hash = built_from(spec);
        let restore = |entry| spec.with_pod_spec(entry).map(Box::new);
        let last_healthy = restore(entry).filter(|healthy| built_from(healthy) != hash);
        let previous = self.previous.as_ref().and_then(restore);
        let trial = match last_healthy.as_deref().map(built_from) {
            Some(fallback) if entry.rolled_back == Some(hash) => TrialState::RolledBack {
                fallback,
                node: entry.failed_node.clone(),
            },
            Some(fallback) => TrialState::Running { fallback },
            None if previous.is_some() => TrialState::Passed,
            None => TrialState::Over,
        };
        PodHistory {
            trial,
            last_healthy,
            previous,
            ..PodHistory::default()
        }
    }

    /// The trial after `event`. The history of `spec` has the state in which the event was observed.
    pub(super) fn step(mut self, spec: &ValidatedCluster, event: Event<'_>) -> Self {
        let state = &spec.history.trial;
        match event {
            Event::Passed => {
                let passed = self.entry_for(spec);
                let old = self.last_healthy.replace(passed);
                // After several edits in a row, only the oldest spec is known to work on every node.
                if state.fallback().is_some() {
                    self.previous = self.previous.or(old);
                }
            }
            Event::Found(entry) => self.last_healthy = Some(entry),
            Event::Failed {
                node,
                works_elsewhere,
            } => {
                let is_reopened = match state {
                    TrialState::Over => return self,
                    TrialState::Passed => {
                        self.last_healthy = self.previous.take();
                        true
                    }
                    TrialState::Running { .. } | TrialState::RolledBack { .. } => works_elsewhere,
                };
                if let Some(entry) = &mut self.last_healthy {
                    entry.rolled_back = Some(built_from(spec));
                    let node = state.failed_node().or(is_reopened.then_some(node));
                    entry.failed_node = node.cloned();
                }
            }
            Event::Excused => {
                if let Some(entry) = &mut self.last_healthy {
                    (entry.rolled_back, entry.failed_node) = (None, None);
                }
            }
            Event::Finished => self.previous = None,
        }
        self
    }

    /// The entry that becomes the last healthy one once `spec` is proved.
    pub(super) fn entry_for(&self, spec: &ValidatedCluster) -> HealthyPodSpec {
        let mut new = spec.pod.record(spec.group.as_ref());
        new.previous_image = match &self.last_healthy {
            Some(old) if old.image == new.image => old.previous_image.clone(),
            old => old.as_ref().map(|old| old.image.clone()),
        };
        new
    }
}
