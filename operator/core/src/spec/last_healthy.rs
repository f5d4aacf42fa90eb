//! Turns the last healthy pod spec in `status.rollout` back into settings for pods.
//! `rules/rollout/trial.rs` explains how it is used.

use standby_api::HealthyPodSpec;

use super::pod_settings::PodSettings;
use super::validated::{PodHistory, ValidatedCluster};

/// Which of two specs a pod is built from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Revision {
    /// The current spec.
    Desired,
    /// The last spec with which a node became healthy.
    LastHealthy,
}

/// Whether a cluster without `spec.image` needs a slot to go from `healthy` to the operator's `image`.
/// Removing `spec.image` and returning to the previous image need none.
#[must_use]
pub fn needs_slot(healthy: &HealthyPodSpec, image: &str) -> bool {
    healthy.spec["image"].is_null()
        && healthy.image != image
        && healthy.previous_image.as_deref() != Some(image)
}

impl ValidatedCluster {
    /// The settings for pods of `revision`.
    #[must_use]
    pub fn at(&self, revision: Revision) -> &Self {
        match (revision, &self.history.last_healthy) {
            (Revision::LastHealthy, Some(healthy)) => healthy,
            _ => self,
        }
    }

    /// These settings with the pod spec of `healthy`, or `None` if that is not valid.
    pub(crate) fn with_pod_spec(&self, healthy: &HealthyPodSpec) -> Option<Self> {
        Some(Self {
            pod: PodSettings::restore(healthy, self.interface)?,
            groups: Vec::new(),
            history: PodHistory::default(),
            ..self.clone()
        })
    }
}
