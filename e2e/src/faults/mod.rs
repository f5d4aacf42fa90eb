//! Fault injection for processes, hosts, the network, disks, clocks and the API server. Faults are
//! injected from outside, without cooperation from the programs under test.
//!
//! Dropping a fault's guard reverts it, even when a test fails. [`heal`] reverts whatever remains.

mod clock;
mod delay;
mod disk;
mod packets;
mod store;
mod webhook;

use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;
use rustix::process::Signal;

use crate::cluster::cgroup;
use crate::cluster::control_plane::{self, Program};
use crate::cluster::host::Host;
use crate::cluster::layout::HOSTS;
use crate::cluster::{Cluster, network};
use crate::command::until;
use crate::error::{Error, Result, ensure};
use crate::limits::NODE_READY_TIMEOUT;

pub use self::clock::jump_clock;
pub use self::delay::{Delay, delay_packets};
pub use self::disk::{
    Copied, Part, copy_volume, fail_disk, files_on, fill, flip_bits, forget_volume, freeze,
    grow_volume, lose_volume, remove_files, thaw, thaw_all, throttle,
};
pub use self::packets::{
    Direction, isolate, lose_packets, next_address, one_way, part_clients, part_hosts, part_pods,
    part_pods_both, unplug,
};
pub use self::store::{StoreBackup, back_up_store};
pub use self::webhook::delay_api_writes;

/// The guard of an injected fault. Dropping it reverts the fault.
#[must_use = "dropping the guard reverts the fault immediately"]
pub struct Fault {
    undo: Option<Box<dyn FnOnce() + Send>>,
}

impl Fault {
    fn new(undo: impl FnOnce() + Send + 'static) -> Self {
        Self {
            undo: Some(Box::new(undo)),
        }
    }

    /// A guard that runs a command to revert the fault.
    fn by_command(words: Vec<String>) -> Self {
        Self::new(move || {
            // The command fails if the host is gone, and then there is nothing to revert.
            let _ = std::process::Command::new(&words[0])
                .args(&words[1..])
                .output();
        })
    }

    /// Reverts the fault.
    pub fn undo(self) {
        drop(self);
    }
}

impl Drop for Fault {
    fn drop(&mut self) {
        if let Some(undo) = self.undo.take() {
            undo();
        }
    }
}

/// The PIDs of a container, in the test machine's PID namespace.
pub fn container_processes(cluster: &Cluster, pod: &Pod, container: &str) -> Result<Vec<i32>> {
    let host = host_of(cluster, pod)?;
    let id = container_id(pod, container)?;
    let processes = cgroup::container_processes(&host.node(), &id);
    if processes.is_empty() {
        return Err(Error::Wrong(format!(
            "{} has no running process",
            pod.name_any()
        )));
    }
    Ok(processes)
}

/// Kills a container's processes with SIGKILL, like the OOM killer.
pub fn kill_container(cluster: &Cluster, pod: &Pod, container: &str) -> Result<()> {
    let processes = container_processes(cluster, pod, container)?;
    for process in processes {
        cgroup::signal(process, Signal::KILL);
    }
    Ok(())
}

/// Stops a container's processes with SIGSTOP.
pub fn stop_container(cluster: &Cluster, pod: &Pod, container: &str) -> Result<Fault> {
    container_processes(cluster, pod, container).map(stop)
}

/// Stops every process of a host with SIGSTOP. Its clocks keep running.
pub fn stop_host(host: Host) -> Fault {
    stop(cgroup::processes(&host.node()))
}

/// Stops a host's kubelet with SIGSTOP. Containers keep running, but their exits are not reported.
pub fn stop_kubelet(host: Host) -> Result<Fault> {
    let mut processes = cgroup::processes(&host.node());
    processes.retain(|process| {
        let name = std::fs::read_to_string(format!("/proc/{process}/comm"));
        name.is_ok_and(|name| name.trim() == "kubelet")
    });
    ensure(!processes.is_empty(), || {
        format!("{} has no kubelet", host.node())
    })?;
    Ok(stop(processes))
}

fn stop(processes: Vec<i32>) -> Fault {
    for process in &processes {
        cgroup::signal(*process, Signal::STOP);
    }
    Fault::new(move || {
        for process in processes {
            cgroup::signal(process, Signal::CONT);
        }
    })
}

/// Limits a container's CPU to `thousandths`.
pub fn starve(cluster: &Cluster, pod: &Pod, container: &str, thousandths: u64) -> Result<Fault> {
    let host = host_of(cluster, pod)?;
    let id = container_id(pod, container)?;
    let folder = cgroup::of_container(&host.node(), "cpu", &id)
        .ok_or_else(|| Error::Wrong(format!("{} has no cpu cgroup", pod.name_any())))?;
    let quota_us = thousandths * STARVE_PERIOD_US / 1000;
    let (file, on, off) = if cgroup::is_unified() {
        let on = format!("{quota_us} {STARVE_PERIOD_US}");
        (
            folder.join("cpu.max"),
            on,
            format!("max {STARVE_PERIOD_US}"),
        )
    } else {
        (
            folder.join("cpu.cfs_quota_us"),
            quota_us.to_string(),
            "-1".to_owned(),
        )
    };
    std::fs::write(&file, on).map_err(Error::file("write", &file))?;
    Ok(Fault::new(move || {
        // The container may be gone, and its cgroup with it.
        let _ = std::fs::write(&file, off);
    }))
}

/// The kernel's default CFS period, in microseconds.
const STARVE_PERIOD_US: u64 = 100_000;

/// Reverts every remaining fault: powered-off hosts, downed links, packet filters, frozen volumes,
/// stopped processes, dead control plane programs, and cordons.
pub async fn heal(cluster: &Cluster) -> Result<()> {
    let layout = cluster.layout;
    thaw_all(layout).await?;
    for name in HOSTS {
        let host = cluster.host(name);
        network::set_link(layout, name, true).await?;
        packets::remove_tables(&layout.node_name(name)).await?;
        for process in cgroup::processes(&host.node()) {
            cgroup::signal(process, Signal::CONT);
        }
        host.power_on().await?;
    }
    for program in control_plane::ALL {
        if program != Program::ApiServer {
            program.start(layout, &cluster.programs)?;
        }
    }
    cluster.start_program(Program::ApiServer).await?;
    let nodes = HOSTS.map(|name| layout.node_name(name));
    let words = ["uncordon", &nodes[0], &nodes[1], &nodes[2]];
    // Retry, because a host whose Node was deleted has to register again.
    until("every host to register", NODE_READY_TIMEOUT, async || {
        let uncordoned = cluster.api.kubectl(&words).await;
        uncordoned.map(drop).map_err(|error| error.to_string())
    })
    .await
}

/// The host that a pod runs on.
pub fn host_of(cluster: &Cluster, pod: &Pod) -> Result<Host> {
    let node = pod.spec.as_ref().and_then(|spec| spec.node_name.as_deref());
    let node = node.ok_or_else(|| Error::Wrong(format!("{} has no host", pod.name_any())))?;
    cluster.host_of_node(node)
}

/// The IP of a pod.
pub fn pod_address(pod: &Pod) -> Result<&str> {
    let address = pod
        .status
        .as_ref()
        .and_then(|status| status.pod_ip.as_deref());
    address.ok_or_else(|| Error::Wrong(format!("{} has no address", pod.name_any())))
}

fn container_id(pod: &Pod, container: &str) -> Result<String> {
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
            Error::Wrong(format!(
                "{} has no running container {container}",
                pod.name_any()
            ))
        })
}

fn powered(host: Host) -> Result<i32> {
    host.init()
        .ok_or_else(|| Error::Wrong(format!("{} is powered off", host.node())))
}
