//! The volumes, resources and metadata of the nodes' pods.

use std::collections::BTreeMap;

use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The persistent volume of each node.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
#[x_kube(
    validation = Rule::new("has(self.storageClassName) == has(oldSelf.storageClassName) && (!has(self.storageClassName) || self.storageClassName == oldSelf.storageClassName)").field_path(".storageClassName").message(
        "storageClassName is immutable: volumes cannot move between storage classes; create a \
         new cluster"
    )
)]
pub struct Storage {
    /// Size of each volume, such as 10Gi; at least 1Gi. Volumes are expanded if the storage class
    /// allows it, and never shrunk.
    #[schemars(schema_with = "crate::schemas::quantity_text")]
    #[x_kube(validation = Rule::new("isQuantity(self) && quantity(self).compareTo(quantity('1Gi')) >= 0").message(Message::Expression(
        "'size must be a quantity of at least 1Gi, such as 10Gi, was \"' + self + '\"'".into()
    )))]
    pub size: Quantity,
    /// Storage class of the volumes. Defaults to the default StorageClass. Immutable.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub storage_class_name: Option<String>,
    /// What happens to the PVCs when the cluster is deleted. Delete: they are deleted too. Retain:
    /// they are kept, and a new cluster with the same name adopts them.
    #[serde(default)]
    pub deletion_policy: Deletion,
}

/// What happens to the PVCs when the cluster is deleted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum Deletion {
    /// They are deleted with the cluster.
    #[default]
    Delete,
    /// They are kept.
    Retain,
}

/// Compute resources of each node, as in a container spec.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct Resources {
    /// Resource requests, as in a container spec.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(schema_with = "crate::schemas::quantity_map")]
    pub requests: BTreeMap<String, Quantity>,
    /// Resource limits, as in a container spec.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(schema_with = "crate::schemas::quantity_map")]
    pub limits: BTreeMap<String, Quantity>,
}

/// Image pull policy. Defaults to the Kubernetes default for the image's tag.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum ImagePullPolicy {
    /// Pull at every container start.
    Always,
    /// Pull if the image is not on the host.
    IfNotPresent,
    /// Never pull; the image must be on the host.
    Never,
}

/// Extra labels and annotations for the pods. Keys under standby.dev and app.kubernetes.io are
/// reserved.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct PodMetadata {
    /// Labels added to every pod.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(schema_with = "crate::schemas::label_map")]
    pub labels: BTreeMap<String, String>,
    /// Annotations added to every pod.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(schema_with = "crate::schemas::annotation_map")]
    pub annotations: BTreeMap<String, String>,
}
