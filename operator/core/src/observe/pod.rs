//! Reads a pod's status.

use k8s_openapi::api::core::v1::{ContainerStatus, Pod, PodCondition};

/// The pod's phase, once it has one.
pub fn phase(pod: &Pod) -> Option<&str> {
    pod.status.as_ref()?.phase.as_deref()
}

/// Whether the pod will never run again.
pub fn has_finished(pod: &Pod) -> bool {
    matches!(phase(pod), Some("Failed" | "Succeeded"))
}

/// The condition of type `kind`, if it has this `status`.
pub fn condition<'a>(pod: &'a Pod, kind: &str, status: &str) -> Option<&'a PodCondition> {
    let mut all = pod.status.as_ref()?.conditions.iter().flatten();
    all.find(|condition| condition.type_ == kind && condition.status == status)
}

/// The status of the container `name`.
pub fn container_status<'a>(pod: &'a Pod, name: &str) -> Option<&'a ContainerStatus> {
    let mut all = pod.status.as_ref()?.container_statuses.iter().flatten();
    all.find(|container| container.name == name)
}

/// Kubernetes' reason and message for a pod that is unschedulable, or whose `container` is waiting.
pub fn why_waiting<'a>(pod: &'a Pod, container: &str) -> Option<Vec<&'a str>> {
    let parts = if let Some(unscheduled) = condition(pod, "PodScheduled", "False") {
        [&unscheduled.reason, &unscheduled.message]
    } else {
        let state = container_status(pod, container)?.state.as_ref()?;
        let waiting = state.waiting.as_ref()?;
        [&waiting.reason, &waiting.message]
    };
    Some(parts.into_iter().filter_map(Option::as_deref).collect())
}
