//! A worker host: a process tree in its own network, mount, PID, UTS and IPC namespaces, which runs
//! containerd, the kubelet, kube-proxy and the volume provisioner. Killing its init process
//! simulates a power loss.

use std::path::{Path, PathBuf};

use rustix::process::Signal;

use super::layout::{HOSTS, HostName, Layout};
use super::pid_file::PidFile;
use super::process::Daemon;
use super::{cgroup, network};
use crate::command::{poll_until, run};
use crate::error::Result;
use crate::limits::{CONTAINERD_TIMEOUT, GONE_TIMEOUT};
use crate::programs::Programs;

/// One worker host of a cluster.
#[derive(Clone, Copy, Debug)]
pub struct Host {
    /// The cluster it belongs to.
    pub layout: Layout,
    /// Its name.
    pub name: HostName,
}

impl Host {
    /// The name of its Kubernetes Node.
    pub fn node(self) -> String {
        self.layout.node_name(self.name)
    }

    /// The host's directory, which survives a power loss.
    pub fn directory(self) -> PathBuf {
        self.layout.host_directory(self.name)
    }

    /// The log directory of the host's programs.
    pub fn logs(self) -> PathBuf {
        self.directory().join("logs")
    }

    fn pid_file(self) -> PidFile {
        PidFile(self.directory().join("power.pid"))
    }

    /// The PID of the parent of the host's init process, if the host is powered on.
    pub fn power(self) -> Option<i32> {
        self.pid_file().running()
    }

    /// The PID of the host's init process, in the test machine's PID namespace.
    pub fn init(self) -> Option<i32> {
        let holder = self.power()?;
        let children = format!("/proc/{holder}/task/{holder}/children");
        std::fs::read_to_string(children)
            .ok()?
            .split_whitespace()
            .next()?
            .parse()
            .ok()
    }

    /// Powers the host on: brings its link up and starts its init process.
    pub async fn power_on(self) -> Result<()> {
        if self.power().is_some() {
            return Ok(());
        }
        network::set_link(self.layout, self.name, true).await?;
        let daemon = Daemon {
            log: self.logs().join("init.log"),
            cgroup: format!("{}/host", self.node()),
        };
        let namespace = format!("--net=/run/netns/{}", self.node());
        let init = self.directory().join("init");
        let init = init.to_string_lossy();
        let arguments = [
            namespace.as_str(),
            "unshare",
            "--mount",
            "--propagation",
            "private",
            "--uts",
            "--ipc",
            "--pid",
            "--fork",
            "--kill-child=KILL",
            "--mount-proc",
            "bash",
            init.as_ref(),
        ];
        let process = daemon.start(Path::new("/usr/bin/nsenter"), &arguments)?;
        self.pid_file().write(process)
    }

    /// Powers the host off: its link goes down, all its processes die at once, and its mounts
    /// disappear. Data written to its disk survives.
    pub async fn power_off(self) -> Result<()> {
        // Take the link down first: a host that loses power sends no TCP resets.
        network::set_link(self.layout, self.name, false).await?;
        // A process that is blocked on a frozen file system cannot be killed.
        self.thaw_volumes().await?;
        if let Some(init) = self.init() {
            cgroup::signal(init, Signal::KILL);
        }
        cgroup::kill(&self.node()).await?;
        network::clear_kernel_state(self.layout, self.name).await?;
        poll_until(
            &format!("the loop devices of {} to be released", self.node()),
            GONE_TIMEOUT,
            async || {
                let left = self
                    .loop_devices()
                    .await
                    .map_err(|error| error.to_string())?;
                if left.is_empty() {
                    Ok(())
                } else {
                    Err(left.join(", "))
                }
            },
        )
        .await
    }

    /// Thaws all of the host's volumes.
    pub async fn thaw_volumes(self) -> Result<()> {
        let Some(init) = self.init() else {
            return Ok(());
        };
        let directory = self.directory().join("volumes");
        let Ok(entries) = std::fs::read_dir(&directory) else {
            return Ok(());
        };
        for entry in entries.filter_map(std::result::Result::ok) {
            let path = entry.path();
            if path.is_dir() {
                let init = init.to_string();
                let path = path.to_string_lossy();
                // Fails harmlessly if the volume is not frozen.
                let _ = run(
                    "nsenter",
                    &["-t", &init, "-m", "fsfreeze", "--unfreeze", &path],
                )
                .await;
            }
        }
        Ok(())
    }

    /// The loop devices that back this host's volumes.
    pub async fn loop_devices(self) -> Result<Vec<String>> {
        let listed = run(
            "losetup",
            &["--list", "--noheadings", "--output", "NAME,BACK-FILE"],
        );
        let directory = self.directory();
        Ok(listed
            .await?
            .lines()
            .filter_map(|line| line.trim().split_once(' '))
            .filter(|(_, file)| Path::new(file.trim()).starts_with(&directory))
            .map(|(device, _)| device.to_owned())
            .collect())
    }

    /// Waits until the container runtime responds.
    pub async fn runtime_ready(self, programs: &Programs) -> Result<()> {
        let ctr = programs.text("ctr");
        let socket = self.socket();
        poll_until(
            &format!("containerd on {}", self.node()),
            CONTAINERD_TIMEOUT,
            async || {
                run(&ctr, &["--address", &socket, "version"])
                    .await
                    .map(drop)
                    .map_err(|e| e.to_string())
            },
        )
        .await
    }

    /// Imports an image archive, for pods created from now on.
    pub async fn load(self, programs: &Programs, archive: &Path) -> Result<()> {
        let archive = archive.to_string_lossy();
        let ctr = programs.text("ctr");
        let socket = self.socket();
        let arguments = [
            "--address",
            &socket,
            "--namespace",
            "k8s.io",
            "images",
            "import",
        ];
        run(
            &ctr,
            &[&arguments[..], &["--all-platforms", &archive]].concat(),
        )
        .await
        .map(drop)
    }

    /// The socket of the container runtime.
    pub fn socket(self) -> String {
        self.directory()
            .join("containerd.sock")
            .to_string_lossy()
            .into_owned()
    }
}

/// Thaws the volumes of all running hosts. Processes blocked on a frozen volume cannot be killed.
pub async fn thaw_all(layout: Layout) -> Result<()> {
    for name in HOSTS {
        Host { layout, name }.thaw_volumes().await?;
    }
    Ok(())
}
