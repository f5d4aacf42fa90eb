//! Derives the facts about the pods that archive, verify and restore.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{ContainerStatus, Pod};
use kube::ResourceExt;
use standby_api::names;

use super::{Objects, owner};
use crate::model::{Exit, TaskPod};
use crate::observe::host::host_ready;
use crate::observe::pod::{container_status, has_finished, why_waiting};
use crate::resources::backup::{ANNOTATION_SUBJECT, CONTAINER, Task};

/// The cluster's backup pods.
#[must_use]
pub fn task_pods(objects: &Objects<'_>) -> BTreeMap<Task, TaskPod> {
    let find = |task: Task| {
        let name = task.pod_name(objects.name);
        let pod = objects.pods.iter().find(|pod| pod.name_any() == name)?;
        let host = pod.spec.as_ref().and_then(|spec| spec.node_name.as_ref());
        let is_down = |host: &String| {
            let found = objects.hosts.host(host);
            found.is_none_or(|found| !host_ready(&found))
        };
        let facts = TaskPod {
            host_down: host.is_some_and(is_down),
            ..task_pod(pod, objects.uid)
        };
        Some((task, facts))
    };
    Task::ALL.into_iter().filter_map(find).collect()
}

fn task_pod(pod: &Pod, cluster_uid: &str) -> TaskPod {
    let ip = pod.status.as_ref().and_then(|status| status.pod_ip.clone());
    let container = container_status(pod, CONTAINER);
    let waiting_reason =
        why_waiting(pod, CONTAINER).filter(|parts| *parts != ["ContainerCreating"]);
    let state = container.and_then(|container| container.state.as_ref());
    // The pod of an earlier cluster with this name counts as outdated, and its result as void.
    let is_ours = owner(pod) == Some(cluster_uid);
    let annotation = |key: &str| pod.annotations().get(key).filter(|_| is_ours).cloned();
    TaskPod {
        uid: pod.uid().unwrap_or_default(),
        ip: ip.filter(|ip| is_ours && !ip.is_empty()),
        created_at: pod.creation_timestamp().map_or_default(|time| time.0),
        built_from: annotation(names::ANNOTATION_BUILT_FROM),
        subject: annotation(ANNOTATION_SUBJECT),
        deleting: pod.metadata.deletion_timestamp.is_some(),
        finished: has_finished(pod),
        running: state.is_some_and(|state| state.running.is_some()),
        started_at: state.and_then(|state| Some(state.running.as_ref()?.started_at.as_ref()?.0)),
        host_down: false,
        waiting_reason: waiting_reason.unwrap_or_default().join(": "),
        exit: container.filter(|_| is_ours).and_then(last_exit),
    }
}

fn last_exit(container: &ContainerStatus) -> Option<Exit> {
    let mut states = [&container.state, &container.last_state].into_iter();
    let end = states.find_map(|state| state.as_ref()?.terminated.as_ref())?;
    let cause = end.reason.as_deref().unwrap_or("terminated");
    let text = end.message.as_deref().unwrap_or_default();
    Some(Exit {
        at: end.finished_at.as_ref().map(|time| time.0),
        ..Exit::parse(end.exit_code, cause, text)
    })
}

#[cfg(test)]
mod tests;
