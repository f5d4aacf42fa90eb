//! Finds the host and the processes that a fault targets.

use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;

use crate::cluster::host::Host;
use crate::cluster::{Cluster, cgroup};
use crate::error::{Error, Result};

/// The host that a pod runs on.
pub fn host_of(cluster: &Cluster, pod: &Pod) -> Result<Host> {
    let node = pod.spec.as_ref().and_then(|spec| spec.node_name.as_deref());
    let node = node.ok_or_else(|| Error::Unexpected(format!("{} has no host", pod.name_any())))?;
    cluster.host_of_node(node)
}

/// The PIDs of a container, in the test machine's PID namespace.
pub fn container_processes(cluster: &Cluster, pod: &Pod, container: &str) -> Result<Vec<i32>> {
    let host = host_of(cluster, pod)?;
    let id = container_id(pod, container)?;
    let processes = cgroup::container_processes(&host.node(), &id);
    if processes.is_empty() {
        return Err(Error::Unexpected(format!(
            "{} has no running process",
            pod.name_any()
        )));
    }
    Ok(processes)
}

/// The containerd ID of a running container.
pub(super) fn container_id(pod: &Pod, container: &str) -> Result<String> {
    let statuses = pod
        .status
        .as_ref()
        .and_then(|status| status.container_statuses.as_ref());
    statuses
        .and_then(|all| all.iter().find(|one| one.name == container))
        .and_then(|one| one.container_id.as_deref())
        .and_then(|id| id.strip_prefix("containerd://"))
        .map(String::from)
        .ok_or_else(|| {
            Error::Unexpected(format!(
                "{} has no running container {container}",
                pod.name_any()
            ))
        })
}

/// The PID of the host's init process. Fails if the host is powered off.
pub(super) fn init_pid(host: Host) -> Result<i32> {
    host.init()
        .ok_or_else(|| Error::Unexpected(format!("{} is powered off", host.node())))
}
