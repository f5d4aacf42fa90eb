//! Turns the last healthy pod spec in `status.rollout` back into settings for pods.
//! `rules/rollout/trial.rs` explains how it is used.
//!
//! The status holds fields of the cluster's spec, not a finished pod. They are validated again, so
//! a newer operator builds its own kind of pod from them, and their hash stays the same.

use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use serde_json::json;
use standby_api::{HealthyPodSpec, StandbyCluster};

use super::validate::validate;
use super::validated::{PodHistory, Settings, ValidatedCluster};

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

    /// Whether the image comes from `spec.image`.
    pub(crate) fn pins_image(&self) -> bool {
        !self.pod_fields["image"].is_null()
    }

    /// These settings with the pod spec of `healthy`, or `None` if that is not valid.
    pub(crate) fn with_pod_spec(&self, healthy: &HealthyPodSpec) -> Option<Self> {
        let mut fields = healthy.spec.as_object()?.clone();
        fields.insert("interface".into(), json!(self.interface));
        // The record omits empty fields, and absent resources would get the API's default.
        fields.entry("resources").or_insert_with(|| json!({}));
        // Validation compares the quota with this size. The real one may have been lowered since.
        fields.insert("storage".into(), json!({"size": Quantity("1Pi".into())}));
        let spec = serde_json::from_value(fields.into()).ok()?;
        let mut object = StandbyCluster::new(&self.name, spec);
        object.metadata.namespace = Some(self.namespace.clone());
        object.metadata.uid = Some(self.uid.clone());
        let old = validate(&object, &Settings::default(), None).ok()?;
        let mut certificates = self.certificates.clone();
        certificates.server_secret = old.certificates.server_secret;
        certificates.client_ca_secret = old.certificates.client_ca_secret;
        Some(Self {
            image: healthy.image.clone(),
            architecture: healthy.architecture.clone(),
            image_pull_policy: old.image_pull_policy,
            image_pull_secrets: old.image_pull_secrets,
            resources: old.resources,
            node_selector: old.node_selector,
            tolerations: old.tolerations,
            spread: old.spread,
            scheduling: old.scheduling,
            priority_class_name: old.priority_class_name,
            pod_labels: old.pod_labels,
            pod_annotations: old.pod_annotations,
            pod_template: old.pod_template,
            reads: old.reads,
            client_tls: old.client_tls,
            certificates,
            interface_options: old.interface_options,
            pod_fields: old.pod_fields,
            groups: Vec::new(),
            history: PodHistory::default(),
            ..self.clone()
        })
    }
}
