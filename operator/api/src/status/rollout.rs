//! `status.rollout`: the state of rolling updates and upgrades.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::KubeSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// What a rolling update falls back to, and the progress of an upgrade.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct RolloutStatus {
    /// The last pod spec on which a node became healthy, for the cluster and for each replica group.
    /// Every new pod but the one under trial is built from it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 16))]
    pub last_healthy: Vec<HealthyPodSpec>,
    /// What lastHealthy was before the rolling update in progress. It is restored if a later pod stops writes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 16))]
    pub previous: Vec<HealthyPodSpec>,
    /// The cluster's progress toward the operator's node image. Unset with spec.image.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub upgrade: Option<UpgradeStatus>,
}

/// A pod spec on which a node became healthy.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct HealthyPodSpec {
    /// The replica group. Unset for the cluster's own nodes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub group: Option<String>,
    /// The node image.
    pub image: String,
    /// The healthy image before it. A return to that one waits for no other cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub previous_image: Option<String>,
    /// The only CPU architecture that the image runs on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub architecture: Option<String>,
    /// The fields of the spec that affect pods.
    #[schemars(schema_with = "crate::schemas::embedded_object")]
    pub spec: Value,
    /// The hash of a newer spec whose pod was replaced by one of this spec again.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rolled_back: Option<String>,
    /// The node on which that spec failed, if it had worked on another.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failed_node: Option<String>,
}

/// A cluster's progress toward the operator's node image.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct UpgradeStatus {
    /// The operator's node image.
    pub image: String,
    /// Waiting, Deferred, Repairing, Updating, Stopped, Soaking or Complete.
    pub state: String,
    /// When the state began.
    pub since: Time,
    /// What the cluster waits for.
    pub message: String,
}

string_enum! {
    /// The values of `status.rollout.upgrade.state`.
    UpgradeState {
        /// The cluster keeps its image until it gets a slot.
        Waiting = "Waiting",
        /// The cluster cannot be updated now, and delays no other.
        Deferred = "Deferred",
        /// Pods that have long been broken get the image without a slot.
        Repairing = "Repairing",
        /// The pods are being replaced.
        Updating = "Updating",
        /// The update has failed or makes no progress. The cluster keeps its slot.
        Stopped = "Stopped",
        /// All pods have the image, and the cluster must stay `Ready` for a while.
        Soaking = "Soaking",
        /// The cluster has stayed `Ready` with the image.
        Complete = "Complete",
    }
}
