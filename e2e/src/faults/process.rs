//! Process faults: SIGKILL, SIGSTOP, CPU starvation, and other settings of a kubelet.

use std::path::PathBuf;

use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;
use rustix::process::Signal;
use serde_json::Value;

use super::guard::FaultGuard;
use super::locate::{container_id, container_processes, host_of};
use crate::cluster::host::Host;
use crate::cluster::{Cluster, cgroup};
use crate::command::poll_until;
use crate::error::{Error, Result, ensure};
use crate::limits::NODE_READY_TIMEOUT;

/// The kernel's default CFS period, in microseconds.
const STARVE_PERIOD_US: u64 = 100_000;
/// What a kubelet logs when it begins to manage its pods.
const KUBELET_STARTED: &str = "Starting kubelet main sync loop";

/// Kills a container's processes with SIGKILL, like the OOM killer.
pub fn kill_container(cluster: &Cluster, pod: &Pod, container: &str) -> Result<()> {
    let processes = container_processes(cluster, pod, container)?;
    for process in processes {
        cgroup::signal(process, Signal::KILL);
    }
    Ok(())
}

/// Stops a container's processes with SIGSTOP.
pub fn stop_container(cluster: &Cluster, pod: &Pod, container: &str) -> Result<FaultGuard> {
    container_processes(cluster, pod, container).map(stop)
}

/// Stops every process of a host with SIGSTOP. Its clocks keep running.
pub fn stop_host(host: Host) -> FaultGuard {
    stop(cgroup::processes(&host.node()))
}

/// Stops a host's kubelet with SIGSTOP. Containers keep running, but their exits are not reported.
pub fn stop_kubelet(host: Host) -> Result<FaultGuard> {
    let processes = kubelets(host);
    ensure(!processes.is_empty(), || {
        format!("{} has no kubelet", host.node())
    })?;
    Ok(stop(processes))
}

/// Restarts a host's kubelet with the value of one setting replaced, and waits until it has started.
pub async fn configure_kubelet(host: Host, setting: &str, value: Value) -> Result<FaultGuard> {
    let file = host.directory().join("kubelet.json");
    let log = host.logs().join("kubelet.log");
    let starts = || {
        let log = std::fs::read_to_string(&log).unwrap_or_default();
        log.matches(KUBELET_STARTED).count()
    };
    // The host's init script starts it again.
    let restart = move || {
        for process in kubelets(host) {
            cgroup::signal(process, Signal::KILL);
        }
    };
    let starts_before = starts();
    let original = std::fs::read(&file).map_err(Error::file("read", &file))?;
    let mut config: Value = serde_json::from_slice(&original)?;
    config[setting] = value;
    std::fs::write(&file, config.to_string()).map_err(Error::file("write", &file))?;
    restart();
    let guard = FaultGuard::new(move || {
        // This fails if the cluster has been removed, and then there is nothing to restore.
        let _ = std::fs::write(&file, &original);
        restart();
    });
    poll_until("the kubelet to restart", NODE_READY_TIMEOUT, async || {
        let has_started = starts() > starts_before;
        has_started
            .then_some(())
            .ok_or_else(|| crate::kubernetes::tail(&log))
    })
    .await?;
    Ok(guard)
}

fn kubelets(host: Host) -> Vec<i32> {
    let mut processes = cgroup::processes(&host.node());
    processes.retain(|process| {
        let name = std::fs::read_to_string(format!("/proc/{process}/comm"));
        name.is_ok_and(|name| name.trim() == "kubelet")
    });
    processes
}

fn stop(processes: Vec<i32>) -> FaultGuard {
    for process in &processes {
        cgroup::signal(*process, Signal::STOP);
    }
    FaultGuard::new(move || {
        for process in processes {
            cgroup::signal(process, Signal::CONT);
        }
    })
}

/// Gives a pod `factor` times its weight among the pods of its host.
pub fn raise_cpu_weight(
    cluster: &Cluster,
    pod: &Pod,
    container: &str,
    factor: u64,
) -> Result<FaultGuard> {
    let name = if cgroup::is_unified() {
        "cpu.weight"
    } else {
        "cpu.shares"
    };
    let file = cpu_cgroup(cluster, pod, container)?.with_file_name(name);
    let before = std::fs::read_to_string(&file).map_err(Error::file("read", &file))?;
    let raised = before.trim().parse::<u64>()? * factor;
    std::fs::write(&file, raised.to_string()).map_err(Error::file("write", &file))?;
    Ok(FaultGuard::new(move || {
        // The pod may be gone, and its cgroup with it.
        let _ = std::fs::write(&file, before);
    }))
}

fn cpu_cgroup(cluster: &Cluster, pod: &Pod, container: &str) -> Result<PathBuf> {
    let host = host_of(cluster, pod)?;
    let id = container_id(pod, container)?;
    cgroup::of_container(&host.node(), "cpu", &id)
        .ok_or_else(|| Error::Unexpected(format!("{} has no cpu cgroup", pod.name_any())))
}

/// Limits a container's CPU to `millicores`.
pub fn starve(
    cluster: &Cluster,
    pod: &Pod,
    container: &str,
    millicores: u64,
) -> Result<FaultGuard> {
    let directory = cpu_cgroup(cluster, pod, container)?;
    let quota_us = millicores * STARVE_PERIOD_US / 1000;
    let (file, on, off) = if cgroup::is_unified() {
        let on = format!("{quota_us} {STARVE_PERIOD_US}");
        (
            directory.join("cpu.max"),
            on,
            format!("max {STARVE_PERIOD_US}"),
        )
    } else {
        (
            directory.join("cpu.cfs_quota_us"),
            quota_us.to_string(),
            "-1".to_owned(),
        )
    };
    std::fs::write(&file, on).map_err(Error::file("write", &file))?;
    Ok(FaultGuard::new(move || {
        // The container may be gone, and its cgroup with it.
        let _ = std::fs::write(&file, off);
    }))
}
