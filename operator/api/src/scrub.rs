//! Background verification of the stored data: `spec.scrub` and `status.scrubs`.

use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::KubeSchema;
use serde::{Deserialize, Serialize};

/// Background verification of every copy. Changing it restarts no pod.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase", default = "Scrub::default")]
pub struct Scrub {
    /// Whether nodes verify their data regularly. Requested scrubs and rebuilds run either way.
    pub enabled: bool,
    /// How often each node verifies its data. Between 1m and 8760h.
    #[schemars(length(min = 1, max = 32))]
    #[x_kube(validation = Rule::new("self.matches('^([0-9]+(d|h|m|s))+$')").message(Message::Expression(
        "'interval must be a duration in d, h, m or s, such as 7d, was \"' + self + '\"'".into()
    )))]
    pub interval: String,
    /// How fast each node reads while it verifies; at least 64Ki.
    #[schemars(schema_with = "crate::schemas::quantity_text")]
    #[x_kube(validation = Rule::new("isQuantity(self) && quantity(self).compareTo(quantity('64Ki')) >= 0").message(Message::Expression(
        "'bytesPerSecond must be a quantity of at least 64Ki, such as 8Mi, was \"' + self + '\"'".into()
    )))]
    pub bytes_per_second: Quantity,
}

impl Default for Scrub {
    fn default() -> Self {
        Self {
            enabled: true,
            interval: "168h".into(),
            bytes_per_second: Quantity("8Mi".into()),
        }
    }
}

/// What the scrubs of one node have found.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct ScrubStatus {
    /// Name of the pod.
    #[schemars(length(max = 63))]
    pub name: String,
    /// How much of the data the running scrub has verified. Unset while none runs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub progress_percent: Option<i64>,
    /// When a scrub of the current volume last ended without a finding, by the node's clock.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_clean_time: Option<Time>,
    /// Whether the current volume has damaged files.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub damaged: bool,
    /// When the operator last learned of damage on this node. It is kept after the rebuild.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_damage_time: Option<Time>,
    /// The first files of that damage, each with its problem. They are kept after the rebuild.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 4), inner(length(max = 1024)))]
    pub findings: Vec<String>,
}
