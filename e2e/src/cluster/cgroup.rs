//! The cgroups (v1 or v2) of the hosts and the control plane. They enforce pod limits and track
//! every process to kill at teardown.

use std::path::{Path, PathBuf};

use rustix::process::{Pid, Signal, kill_process};

use crate::command::poll_until;
use crate::error::{Error, Result};
use crate::limits::GONE_TIMEOUT;

const ROOT: &str = "/sys/fs/cgroup";
/// The cgroup v1 hierarchies that the kubelet and runc use, and the v2 hierarchy beside them.
const CONTROLLERS: &[&str] = &[
    "cpu", "cpuacct", "cpuset", "memory", "devices", "freezer", "blkio", "pids", "systemd",
    "unified",
];

/// Whether the machine has the unified hierarchy only.
pub fn is_unified() -> bool {
    Path::new(ROOT).join("cgroup.controllers").exists()
}

/// The directory of the cgroup `name` in the v2 hierarchy.
pub fn v2_directory(name: &str) -> PathBuf {
    Path::new(ROOT)
        .join(if is_unified() { "" } else { "unified" })
        .join(name)
}

/// The directories of the cgroup `name` in every mounted hierarchy.
fn directories(name: &str) -> Vec<PathBuf> {
    if is_unified() {
        return vec![Path::new(ROOT).join(name)];
    }
    CONTROLLERS
        .iter()
        .map(|controller| Path::new(ROOT).join(controller))
        .filter(|directory| directory.exists())
        .map(|directory| directory.join(name))
        .collect()
}

/// Creates the cgroup `name` (levels separated by `/`) and returns its `cgroup.procs` files.
pub fn create(name: &str) -> Result<Vec<PathBuf>> {
    if is_unified() {
        let controllers = Path::new(ROOT).join("cgroup.controllers");
        let names = std::fs::read_to_string(&controllers)
            .map_err(Error::file("read", &controllers))?
            .split_whitespace()
            .map(|name| format!("+{name}"))
            .collect::<Vec<_>>()
            .join(" ");
        let mut level = PathBuf::from(ROOT);
        for part in name.split('/') {
            // Fails if a controller cannot be delegated. The kubelet then reports which one.
            let _ = std::fs::write(level.join("cgroup.subtree_control"), &names);
            level.push(part);
            std::fs::create_dir_all(&level).map_err(Error::file("create", &level))?;
        }
    } else {
        for directory in directories(name) {
            std::fs::create_dir_all(&directory).map_err(Error::file("create", &directory))?;
        }
        init_cpuset(name)?;
    }
    Ok(directories(name)
        .into_iter()
        .map(|directory| directory.join("cgroup.procs"))
        .collect())
}

/// Gives the cgroup `name` the weight that the kubelet gives a pod which requests `millicores`.
pub fn request_cpu(name: &str, millicores: usize) -> Result<()> {
    let shares = (1_024 * millicores / 1_000).max(2);
    let (hierarchy, file, weight) = if is_unified() {
        ("", "cpu.weight", 1 + (shares - 2) * 9_999 / 262_142)
    } else {
        ("cpu", "cpu.shares", shares)
    };
    let file = Path::new(ROOT).join(hierarchy).join(name).join(file);
    std::fs::write(&file, weight.to_string()).map_err(Error::file("write", &file))
}

/// A v1 cpuset is unusable until every level lists its CPUs and memory nodes.
fn init_cpuset(name: &str) -> Result<()> {
    let mut level = Path::new(ROOT).join("cpuset");
    if !level.exists() {
        return Ok(());
    }
    for part in name.split('/') {
        let parent = level.clone();
        level.push(part);
        for file in ["cpuset.cpus", "cpuset.mems"] {
            let from = parent.join(file);
            let value = std::fs::read(&from).map_err(Error::file("read", &from))?;
            let to = level.join(file);
            std::fs::write(&to, value).map_err(Error::file("write", &to))?;
        }
    }
    Ok(())
}

/// The cgroup's directory in the hierarchy that is used to list processes.
fn listing(name: &str) -> PathBuf {
    let root = Path::new(ROOT);
    if is_unified() {
        root.join(name)
    } else {
        root.join("pids").join(name)
    }
}

/// The PIDs in the cgroup and its descendants, in the test machine's PID namespace.
pub fn processes(name: &str) -> Vec<i32> {
    let mut found = Vec::new();
    for directory in tree(&listing(name)) {
        // A cgroup that is removed concurrently has no processes.
        let text = std::fs::read_to_string(directory.join("cgroup.procs")).unwrap_or_default();
        found.extend(
            text.lines()
                .filter_map(|line| line.trim().parse::<i32>().ok()),
        );
    }
    found
}

/// Finds a container's cgroup under its host's: in the `controller` hierarchy on v1, or in the
/// unified one on v2.
pub fn of_container(host_cgroup: &str, controller: &str, container_id: &str) -> Option<PathBuf> {
    let root = Path::new(ROOT);
    let top = if is_unified() {
        root.to_owned()
    } else {
        root.join(controller)
    };
    tree(&top.join(host_cgroup))
        .into_iter()
        .find(|directory| directory.ends_with(container_id))
}

/// The processes of one container.
pub fn container_processes(host_cgroup: &str, container_id: &str) -> Vec<i32> {
    of_container(host_cgroup, "pids", container_id)
        .and_then(|directory| std::fs::read_to_string(directory.join("cgroup.procs")).ok())
        .unwrap_or_default()
        .lines()
        .filter_map(|line| line.trim().parse().ok())
        .collect()
}

/// A directory and its descendants, parents first.
fn tree(top: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    let mut open = vec![top.to_owned()];
    while let Some(directory) = open.pop() {
        let Ok(entries) = std::fs::read_dir(&directory) else {
            continue;
        };
        found.push(directory.clone());
        open.extend(
            entries
                .filter_map(std::result::Result::ok)
                .filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()))
                .map(|entry| entry.path()),
        );
    }
    found
}

/// Sends a signal to a process. A process that has already exited is ignored.
pub fn signal(process: i32, signal: Signal) {
    if let Some(pid) = Pid::from_raw(process) {
        let _ = kill_process(pid, signal);
    }
}

/// Kills every process in the cgroup and waits until all have exited.
pub async fn kill(name: &str) -> Result<()> {
    poll_until(
        &format!("the processes of {name} to exit"),
        GONE_TIMEOUT,
        async || {
            let left = processes(name);
            for process in &left {
                signal(*process, Signal::KILL);
            }
            if left.is_empty() {
                Ok(())
            } else {
                Err(format!("still running: {left:?}"))
            }
        },
    )
    .await
}

/// Removes the cgroup and its descendants once they have no processes.
pub async fn remove(name: &str) -> Result<()> {
    let mut tops = directories(name);
    // runc also creates cgroups here when v2 is mounted alongside v1.
    tops.push(Path::new(ROOT).join("unified").join(name));
    poll_until(
        &format!("the cgroups of {name} to be removed"),
        GONE_TIMEOUT,
        async || {
            for top in &tops {
                for directory in tree(top).into_iter().rev() {
                    let _ = std::fs::remove_dir(directory);
                }
            }
            match tops.iter().find(|top| top.exists()) {
                None => Ok(()),
                Some(left) => Err(format!("{} still exists", left.display())),
            }
        },
    )
    .await
}

/// The names of all top-level cgroups that start with `prefix`.
pub fn with_prefix(prefix: &str) -> Vec<String> {
    let mut names: Vec<String> = ["", "pids", "systemd", "unified", "memory"]
        .iter()
        .filter_map(|sub| std::fs::read_dir(Path::new(ROOT).join(sub)).ok())
        .flatten()
        .filter_map(std::result::Result::ok)
        .map(|entry| entry.file_name().to_string_lossy().into_owned())
        .filter(|name| name.starts_with(prefix))
        .collect();
    names.sort_unstable();
    names.dedup();
    names
}
