//! Whether a `ResourceQuota` has room for the successor of a pod.
//!
//! The dry run of a successor is charged on top of the old pod. The operator may not read quotas, but the
//! refusal has the amounts: `exceeded quota: NAME, requested: a=1,b=2, used: a=3,b=4, limited: a=3,b=5`.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{PodSpec, ResourceRequirements};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;

use crate::spec::quantity::thousandths;

/// Whether the API server's `refusal` is about an exceeded quota.
#[must_use]
pub fn is_exceeded(refusal: &str) -> bool {
    refusal.contains("exceeded quota")
}

/// Whether `refusal` is about a quota whose usage is within its limits, so that it admits an object in
/// place of an equal one.
#[must_use]
pub fn is_only_full(refusal: &str) -> bool {
    let limited = amounts(refusal, "limited: ");
    let mut used = amounts(refusal, "used: ").into_iter();
    is_exceeded(refusal)
        && used.all(|(resource, used)| limited.get(resource).is_none_or(|limit| used <= *limit))
}

/// Whether the quota in `refusal` admits the refused pod `new` once the pod `old` is gone. Amounts that cannot be
/// read are no obstacle, because a pod that is refused after all gets its earlier spec back.
#[must_use]
pub fn fits_in_place_of(refusal: &str, old: &PodSpec, new: &PodSpec) -> bool {
    let is_counted = !may_change_scope(old, new);
    let used = amounts(refusal, "used: ");
    let limited = amounts(refusal, "limited: ");
    let mut requested = amounts(refusal, "requested: ").into_iter();
    requested.all(|(resource, requested)| {
        let (Some(used), Some(limit)) = (used.get(resource), limited.get(resource)) else {
            return true;
        };
        let freed = if is_counted { usage(old, resource) } else { 0 };
        let others = used.saturating_sub(freed);
        others.saturating_add(requested) <= *limit
    })
}

/// Whether a quota with a scope, which a refusal does not name, may count `new` but not `old`.
///
/// Admission has given `old` the default priority class and a `LimitRange`'s resources, which `new` is
/// yet to get. So only what `new` sets is a change.
fn may_change_scope(old: &PodSpec, new: &PodSpec) -> bool {
    let is_best_effort = |pod| {
        let resources = ["cpu", "memory", "limits.cpu", "limits.memory"];
        resources
            .into_iter()
            .all(|resource| usage(pod, resource) == 0)
    };
    let class = new.priority_class_name.as_ref();
    class.is_some_and(|class| Some(class) != old.priority_class_name.as_ref())
        || (is_best_effort(old) && !is_best_effort(new))
}

/// The list that follows `label`, in thousandths by resource.
fn amounts<'a>(refusal: &'a str, label: &str) -> BTreeMap<&'a str, u128> {
    let list = refusal
        .split(", ")
        .find_map(|part| part.strip_prefix(label));
    let items = list.unwrap_or_default().split(',');
    let amounts = items.filter_map(|item| {
        let (resource, amount) = item.split_once('=')?;
        Some((resource, thousandths(&Quantity(amount.to_owned()))?))
    });
    amounts.collect()
}

/// How much of a quota's `resource` a pod takes, in thousandths.
fn usage(pod: &PodSpec, resource: &str) -> u128 {
    if matches!(resource, "pods" | "count/pods") {
        return 1_000;
    }
    let limit = resource.strip_prefix("limits.");
    let name = limit.unwrap_or_else(|| resource.trim_start_matches("requests."));
    let lookup = |list: Option<&BTreeMap<String, Quantity>>| thousandths(list?.get(name)?);
    let amount = |resources: Option<&ResourceRequirements>| match limit {
        Some(_) => lookup(resources?.limits.as_ref()),
        None => lookup(resources?.requests.as_ref()),
    };
    // Sidecars keep running, whereas other init containers run one at a time.
    let mut running: u128 = 0;
    let mut peak = 0;
    for container in pod.init_containers.iter().flatten() {
        let total = running.saturating_add(amount(container.resources.as_ref()).unwrap_or(0));
        peak = peak.max(total);
        if container.restart_policy.as_deref() == Some("Always") {
            running = total;
        }
    }
    for container in &pod.containers {
        running = running.saturating_add(amount(container.resources.as_ref()).unwrap_or(0));
    }
    let total = amount(pod.resources.as_ref()).unwrap_or(running.max(peak));
    total.saturating_add(lookup(pod.overhead.as_ref()).unwrap_or(0))
}
