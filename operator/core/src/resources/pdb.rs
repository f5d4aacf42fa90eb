//! The `PodDisruptionBudget` that limits how many nodes a drain may evict at once.

use k8s_openapi::api::policy::v1::{PodDisruptionBudget, PodDisruptionBudgetSpec};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;

use super::meta;
use crate::spec::validate::ValidatedCluster;

/// Builds a budget that keeps `min_available` pods ready. The planner recomputes that number as the
/// cluster changes, because a fixed one would let a drain evict a second node while the first is
/// still down. An unhealthy pod may be evicted as long as the budget is met.
#[must_use]
pub fn pod_disruption_budget(
    cluster: &ValidatedCluster,
    min_available: usize,
) -> PodDisruptionBudget {
    let min_available = i32::try_from(min_available).unwrap_or(i32::MAX);
    PodDisruptionBudget {
        metadata: meta::owned(cluster, cluster.prefix(), meta::labels(cluster)),
        spec: Some(PodDisruptionBudgetSpec {
            min_available: Some(IntOrString::Int(min_available)),
            selector: Some(meta::selector(cluster)),
            unhealthy_pod_eviction_policy: Some("IfHealthyBudget".to_owned()),
            ..PodDisruptionBudgetSpec::default()
        }),
        status: None,
    }
}
