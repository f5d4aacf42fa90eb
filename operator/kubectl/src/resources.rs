//! Chooses resources for a container that the quotas and `LimitRanges` of its namespace accept.

use serde_json::{Value, json};

use crate::client::{ApiClient, items};

/// For CPU and memory: the resource, its usual request, and its limit where one is required.
pub(crate) type Amounts = [(&'static str, &'static str, &'static str); 2];

/// The amounts for a relay, and for a client of the self-test.
pub(crate) const SMALL: Amounts = [("cpu", "10m", "250m"), ("memory", "8Mi", "128Mi")];

/// What a namespace demands of every container.
pub(crate) struct Constraints {
    quotas: Vec<Value>,
    ranges: Vec<Value>,
}

impl Constraints {
    /// What the user may not read counts as absent. The API server then names it if it refuses a pod.
    pub async fn read(client: &ApiClient, namespace: &str) -> Self {
        let list = async |resource| {
            client
                .objects("/api/v1", resource, namespace, "")
                .await
                .unwrap_or_default()
        };
        let ranges = list("limitranges").await;
        let ranges = ranges
            .iter()
            .flat_map(|range| items(&range["spec"]["limits"]));
        Self {
            ranges: ranges
                .filter(|range| range["type"] == "Container")
                .cloned()
                .collect(),
            quotas: list("resourcequotas").await,
        }
    }

    /// The `resources` of a container. An amount is left out where the namespace's default must apply.
    pub fn fit(&self, amounts: Amounts) -> Value {
        let mut resources = json!({});
        for (resource, request, limit) in amounts {
            let range_has = |field| {
                self.ranges
                    .iter()
                    .any(|range| !range[field][resource].is_null())
            };
            let has_ratio = range_has("maxLimitRequestRatio");
            let counts_limits =
                |quota: &Value| !quota["spec"]["hard"][format!("limits.{resource}")].is_null();
            if !range_has("default") && (has_ratio || self.quotas.iter().any(counts_limits)) {
                resources["requests"][resource] = limit.into();
                resources["limits"][resource] = limit.into();
            } else if !has_ratio && !range_has("min") {
                resources["requests"][resource] = request.into();
            }
        }
        resources
    }
}
