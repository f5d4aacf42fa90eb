//! The last pod spec on which a node became healthy, which `status.rollout` preserves.
//!
//! The status holds the fields of the spec, not a finished pod. They pass validation again, so a
//! newer operator builds its own kind of pod from them, with the hash that they had before.

use std::collections::BTreeMap;

use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use serde_json::{Value, json};
use standby_api::v1alpha1::{HealthyPodSpec, StandbyCluster, StandbyClusterSpec};

use super::validate::{Settings, ValidatedCluster, validate};

/// Which of two specs a pod is built from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Revision {
    /// The spec in effect.
    Desired,
    /// The last one on which a node became healthy.
    LastHealthy,
}

/// How the spec in effect relates to earlier ones. The default describes a spec without a past.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct PodHistory {
    /// The last healthy spec, if it differs.
    pub last_healthy: Option<Box<ValidatedCluster>>,
    /// The first pod of the spec in effect failed, and got the last healthy spec back.
    pub rolled_back: bool,
    /// The operator's node image and its architecture, while the cluster keeps an earlier one.
    pub awaited_image: Option<(String, Option<String>)>,
    /// Pod hashes that stand in for others.
    pub hash_aliases: BTreeMap<String, String>,
}

/// The fields of `spec` that affect pods.
pub(super) fn pod_fields(spec: &StandbyClusterSpec) -> Value {
    let mut tls = spec.tls.clone();
    tls.extra_names.clear();
    let mut fields = json!({
        "image": spec.image,
        "imagePullPolicy": spec.image_pull_policy,
        "imagePullSecrets": spec.image_pull_secrets,
        "resources": spec.resources,
        "placement": spec.placement,
        "podMetadata": spec.pod_metadata,
        "podTemplate": spec.pod_template,
        "reads": spec.reads,
        "tls": tls,
        "etcd": spec.etcd,
        "zeo": spec.zeo,
    });
    if let Some(fields) = fields.as_object_mut() {
        fields.retain(|_, value| !value.is_null() && *value != json!({}) && *value != json!([]));
    }
    fields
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

    /// The settings with the newest pod spec and image, whether or not they have been tried.
    #[must_use]
    pub fn as_specified(&self) -> Self {
        let mut specified = self.clone();
        if let Some(image) = std::mem::take(&mut specified.history).awaited_image {
            (specified.image, specified.architecture) = image;
        }
        specified
    }

    /// Whether the image comes from `spec.image`.
    pub(crate) fn pins_image(&self) -> bool {
        !self.pod_fields["image"].is_null()
    }

    /// These settings with the pod spec of `healthy`, or `None` if that is not valid.
    pub(crate) fn with_pod_spec(&self, healthy: &HealthyPodSpec) -> Option<Self> {
        let mut fields = healthy.spec.as_object()?.clone();
        fields.insert("interface".into(), json!(self.interface));
        // Any quota fits, even if `storage.size` has been lowered since.
        fields.insert("storage".into(), json!({"size": Quantity("1Pi".into())}));
        let mut object =
            StandbyCluster::new(&self.name, serde_json::from_value(fields.into()).ok()?);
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
            history: PodHistory {
                hash_aliases: healthy.hash_aliases.clone(),
                ..PodHistory::default()
            },
            ..self.clone()
        })
    }
}
