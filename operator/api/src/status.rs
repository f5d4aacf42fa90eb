//! The parts of the status of a `StandbyCluster`.

#![allow(
    clippy::doc_markdown,
    reason = "kubectl explain shows these comments as plain text"
)]
#![allow(clippy::struct_field_names, reason = "field names include their unit")]

mod cluster;
mod rollout;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{MicroTime, Time};
use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

pub use self::cluster::{CommittedStatus, NodeStatus, StandbyClusterStatus, UserStatus};
pub use self::rollout::{HealthyPodSpec, RolloutStatus, UpgradeState, UpgradeStatus};

// The strings are the values of the `standby.dev/role` label. The roles are ordered from the one that
// writes depend on most.
string_enum! {
    /// A node's role in a view.
    #[derive(Default, Serialize, Deserialize, JsonSchema)]
    #[serde(rename_all = "lowercase")]
    NodeRole {
        /// Accepts writes.
        Primary = "primary",
        /// Has every acknowledged write.
        Synchronous = "synchronous",
        /// Replicates asynchronously.
        #[default]
        Replica = "replica",
    }
}

/// A step that the operator will take.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct NextStep {
    /// The step.
    #[schemars(length(max = 1024))]
    pub action: String,
    /// The reason for the step.
    #[schemars(length(max = 1024))]
    pub why: String,
}

/// An action available to the administrator.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct OptionStatus {
    /// One of restart, wait, promote, unfence, makeRoom, add, refill, restore, start, acceptDataLoss
    /// or acceptRecovery.
    #[schemars(length(max = 64))]
    pub action: String,
    /// The pod that the action applies to.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 63))]
    pub node: Option<String>,
    /// The consequences of the action, in one sentence.
    #[schemars(length(max = 1024))]
    pub cost: String,
    /// Highest known log index that may be lost; the approval must name at least this index. If cost
    /// calls the loss unknown, later writes may be lost too. Unset if nothing is lost or no index is
    /// known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub loses_up_to: Option<i64>,
    /// The epoch that the request or approval must name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub epoch: Option<i64>,
    /// A command that performs the action.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 1024))]
    pub command: Option<String>,
}

/// The outcome of a request made by annotation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct OrderStatus {
    /// The annotation's name without its prefix, such as switchover.
    #[schemars(length(max = 64))]
    pub order: String,
    /// The annotation's value.
    #[schemars(length(max = 1024))]
    pub value: String,
    /// Accepted: in progress. Done: completed. Refused: malformed or unsafe; reevaluated while the
    /// annotation remains. Void: names a past epoch or pod.
    pub outcome: OrderOutcome,
    /// The reason for the outcome.
    #[schemars(length(max = 1024))]
    pub reason: String,
    /// When the outcome last changed.
    pub time: Time,
}

/// The outcome of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum OrderOutcome {
    /// In progress.
    Accepted,
    /// Completed.
    Done,
    /// Malformed or unsafe. Reevaluated while the annotation remains.
    Refused,
    /// Names a past epoch or pod.
    Void,
}

/// An approved loss of acknowledged writes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct DataLoss {
    /// The epoch that the forced promotion started.
    pub epoch: i64,
    /// The pod that was promoted.
    #[schemars(length(max = 63))]
    pub node: String,
    /// Index of the promoted node's last log entry. Later entries are lost.
    pub from: i64,
    /// Highest known log index that may have been acknowledged. Unset if unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub loses_up_to: Option<i64>,
    /// The user who approved the loss.
    #[schemars(length(max = 256))]
    pub by: String,
    /// The justification given with the approval.
    #[schemars(length(max = 1024))]
    pub why: String,
    /// When the loss was recorded.
    pub time: Time,
}

/// A failover or switchover.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct FailoverStatus {
    /// The epoch in which the new primary was promoted.
    pub epoch: i64,
    /// The cause as a CamelCase value, such as ContainerTerminated. Handover marks a switchover.
    #[schemars(length(max = 64))]
    pub fault: String,
    /// The cause in one sentence.
    #[schemars(length(max = 1024))]
    pub reason: String,
    /// The old primary's pod.
    #[schemars(length(max = 63))]
    pub from: String,
    /// The new primary's pod.
    #[schemars(length(max = 63))]
    pub to: String,
    /// When the operator first noticed the problem.
    pub time: MicroTime,
    /// When each step completed, in milliseconds after the failover's time field.
    #[serde(default)]
    pub steps: FailoverSteps,
    /// Milliseconds from the first notice until writes resumed. Unset while in progress.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub total_ms: Option<i64>,
    /// Milliseconds without a writable primary, estimated from the standby's last contact with the
    /// old one. Unlike totalMs, it includes the time before an operator noticed. Unset while in
    /// progress.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unavailable_ms: Option<i64>,
}

/// When each step of a failover completed, in milliseconds after the problem was first noticed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct FailoverSteps {
    /// The old primary was declared failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub detected_ms: Option<i64>,
    /// The view naming the new primary was recorded.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub view_recorded_ms: Option<i64>,
    /// The new primary reported that it is serving.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub promoted_ms: Option<i64>,
    /// The new primary was published as the Service's endpoint.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub announced_ms: Option<i64>,
    /// A new synchronous standby was recorded, and writes resumed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub synchronous_again_ms: Option<i64>,
}
