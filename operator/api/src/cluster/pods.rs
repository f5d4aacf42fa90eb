//! The volumes, resources and metadata of the nodes' pods.

use std::collections::BTreeMap;

use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// What happens to the PVCs when the cluster is deleted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum Deletion {
    /// They are deleted with the cluster.
    Delete,
    /// They are kept.
    #[default]
    Retain,
}

/// Compute resources, as in a container spec.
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

impl Resources {
    /// The default of a node. There is no CPU limit, because a throttled node delays every write. The
    /// request lets three nodes and a relay fit a host with two CPUs.
    #[must_use]
    pub fn of_node() -> Self {
        let amount = |name: &str, amount: &str| (name.to_owned(), Quantity(amount.to_owned()));
        Self {
            requests: [amount("cpu", "100m"), amount("memory", "1Gi")].into(),
            limits: [amount("memory", "1Gi")].into(),
        }
    }
}

// A `Quantity` is a string, but lacks the `Eq` that the derive needs.
impl Eq for Resources {}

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

/// Extra labels and annotations.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct Metadata {
    /// Additional labels.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(schema_with = "crate::schemas::label_map")]
    pub labels: BTreeMap<String, String>,
    /// Additional annotations.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(schema_with = "crate::schemas::annotation_map")]
    pub annotations: BTreeMap<String, String>,
}
