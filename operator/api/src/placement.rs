//! Pod scheduling constraints in the `StandbyCluster` spec.

#![allow(
    clippy::doc_markdown,
    reason = "kubectl explain shows these comments as plain text"
)]

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::Toleration;
use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// Pod scheduling constraints.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct Placement {
    /// Labels that a host must have, as in a pod spec.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(schema_with = "crate::schemas::label_map")]
    pub node_selector: BTreeMap<String, String>,
    /// Tolerations, as in a pod spec.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(schema_with = "crate::schemas::tolerations")]
    pub tolerations: Vec<Toleration>,
    /// How strictly the pods are spread over hosts and zones.
    #[serde(default)]
    pub spread: Spread,
    /// Affinity, as in a pod spec. It applies in addition to spread.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "crate::schemas::embedded_object")]
    pub affinity: Option<Value>,
    /// Topology spread constraints, as in a pod spec. One without a labelSelector selects the pods
    /// that are spread together. One for hosts or zones replaces the operator's.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(schema_with = "crate::schemas::embedded_objects")]
    pub topology_spread_constraints: Vec<Value>,
    /// PriorityClass of the pods.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 253))]
    pub priority_class_name: Option<String>,
}

/// How strictly the pods are spread.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase", default = "Spread::default")]
pub struct Spread {
    /// Spread across hosts. Exclusive: a pod stays pending rather than share a host, which makes an
    /// autoscaler add one. Required: pods share a host only if no other can take them, and move
    /// apart once one can. Preferred: best effort.
    pub hosts: SpreadPolicy,
    /// Spread across zones (the topology.kubernetes.io/zone label). Exclusive: a pod stays pending
    /// rather than share a zone. Required: a pod stays pending rather than skew the spread.
    /// Preferred: best effort.
    pub zones: SpreadPolicy,
}

/// How strictly pods are spread across one topology level.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum SpreadPolicy {
    /// The scheduler does not skew the spread.
    Required,
    /// Best effort.
    Preferred,
    /// A pod stays pending rather than share a host or zone.
    Exclusive,
}

impl Default for Spread {
    fn default() -> Self {
        Self {
            hosts: SpreadPolicy::Required,
            zones: SpreadPolicy::Preferred,
        }
    }
}
