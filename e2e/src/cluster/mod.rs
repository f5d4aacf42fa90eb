//! A local Kubernetes with one control plane and three worker hosts in three zones, built from
//! namespaces, cgroups and processes on the test machine.

pub mod cgroup;
pub mod control_plane;
pub mod data_plane;
pub mod host;
mod host_files;
pub mod layout;
mod lock;
mod manifests;
pub mod network;
mod pid_file;
mod pki;
mod process;
pub mod simulated;
pub mod standalone;
pub mod zonal;

use std::path::{Path, PathBuf};

use futures::future::{try_join, try_join_all};
use standby_e2e_base::output::save;
use tokio::time::{Duration, timeout};

use self::control_plane::Program;
use self::host::Host;
use self::layout::{HOSTS, HostName, Layout};
pub use self::manifests::EXPANDABLE_CLASS;
use self::process::Daemon;
use crate::command::{output, poll_until};
use crate::error::{Error, Result};
use crate::images;
use crate::kubernetes::{self, Kubernetes};
use crate::limits::{API_READY_TIMEOUT, CLUSTER_REMOVAL_TIMEOUT, NODE_READY_TIMEOUT};
use crate::programs::{self, Programs};
use crate::progress::Progress;

/// Directories that the hosts mount over. Created if missing, and removed at teardown if empty.
const MOUNT_POINTS: [&str; 2] = ["/var/lib/cni", "/var/log/containers"];
/// Records which programs a cluster runs, for the commands that attach to it.
const PROGRAMS_FILE: &str = "programs.json";
/// Timeout of a quick check, such as one readiness probe of the API server.
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);

/// A running local Kubernetes.
pub struct Cluster {
    /// Its names, addresses and directories.
    pub layout: Layout,
    /// The locations of its programs.
    pub programs: Programs,
    /// Its API server.
    pub api: Kubernetes,
}

impl Cluster {
    /// Creates cluster `number`, after removing any leftovers of an earlier run.
    pub async fn up(number: u8, progress: &Progress) -> Result<Self> {
        Self::up_with(Layout::new(number), progress).await
    }

    /// Like [`Cluster::up`], for any layout.
    pub async fn up_with(layout: Layout, progress: &Progress) -> Result<Self> {
        let start_api = async |programs: &Programs| {
            Program::Etcd.start(layout, programs)?;
            Program::ApiServer.start(layout, programs)?;
            api_ready(layout, programs).await
        };
        Self::up_around(layout, start_api, progress).await
    }

    /// Creates a cluster whose API `start_api` starts and waits for, once the network exists.
    async fn up_around(
        layout: Layout,
        start_api: impl AsyncFnOnce(&Programs) -> Result<Kubernetes>,
        progress: &Progress,
    ) -> Result<Self> {
        lock::acquire(layout.number())?;
        let programs = Box::pin(programs::for_cluster(progress)).await?;
        let step = progress.step("removing leftovers of an earlier run");
        remove(layout).await?;
        step.done();

        let step = progress.step("starting one control plane and three hosts");
        let hosts = HOSTS.map(|name| Host { layout, name });
        prepare(layout, &hosts, &programs).await?;
        let started = try_join(start_api(&programs), start_hosts(layout, &hosts, &programs));
        let (api, ()) = Box::pin(started).await?;
        step.done();

        let cluster = Self {
            layout,
            programs,
            api,
        };
        let step = progress.step("waiting for three Ready nodes, storage and DNS");
        cluster.finish_startup().await?;
        step.done();
        let version = cluster.api.client.apiserver_version().await?.git_version;
        progress.println(&format!("Kubernetes {version} is running"));
        Ok(cluster)
    }

    /// Connects to a running cluster.
    pub async fn attach(number: u8) -> Result<Self> {
        let layout = Layout::new(number);
        let not_running = || {
            Error::Unexpected(format!(
                "cluster {number} is not running: run `cargo xtask up`"
            ))
        };
        let programs =
            std::fs::read(layout.directory().join(PROGRAMS_FILE)).map_err(|_| not_running())?;
        let programs = serde_json::from_slice(&programs)?;
        let api = Kubernetes::connect(layout.kubeconfig(), &programs).await?;
        timeout(PROBE_TIMEOUT, api.is_ready())
            .await
            .ok()
            .and_then(Result::ok)
            .ok_or_else(not_running)?;
        Ok(Self {
            layout,
            programs,
            api,
        })
    }

    /// Reuses cluster `number` if it is running and intact, and recreates it otherwise.
    pub async fn attach_or_up(number: u8, progress: &Progress) -> Result<Self> {
        lock::acquire(number)?;
        match Self::attach(number).await {
            Ok(cluster) if cluster.is_intact().await => {
                progress.println("reusing the running local Kubernetes");
                Ok(cluster)
            }
            _ => Self::up(number, progress).await,
        }
    }

    /// Whether every host is powered on and Ready, and the whole control plane is running.
    async fn is_intact(&self) -> bool {
        let hosts = HOSTS
            .into_iter()
            .all(|name| self.host(name).power().is_some());
        let control = control_plane::ALL
            .into_iter()
            .all(|program| program.process(self.layout).is_some());
        hosts && control && self.api.nodes_ready(HOSTS.len()).await.is_ok()
    }

    /// Removes cluster `number`, even if it was only partly created.
    pub async fn down(number: u8) -> Result<()> {
        lock::acquire(number)?;
        remove(Layout::new(number)).await
    }

    /// The host with the given name.
    pub fn host(&self, name: HostName) -> Host {
        Host {
            layout: self.layout,
            name,
        }
    }

    /// The host with the given Node name.
    pub fn host_of_node(&self, node: &str) -> Result<Host> {
        let name = self.layout.host_of_node(node);
        name.map(|name| self.host(name))
            .ok_or_else(|| Error::Unexpected(format!("no host has the Node name {node}")))
    }

    /// Makes a dual-stack cluster give new pods only an IPv6 address.
    pub fn drop_pod_ipv4(&self) -> Result<()> {
        let mut hosts = HOSTS.into_iter();
        hosts.try_for_each(|name| host_files::drop_pod_ipv4(self.host(name)))
    }

    /// Imports image archives on every host that is powered on.
    pub async fn load(&self, archives: &[PathBuf]) -> Result<()> {
        let hosts = HOSTS.map(|name| self.host(name));
        let alive = hosts.iter().filter(|host| host.power().is_some());
        try_join_all(alive.map(|host| async {
            for archive in archives {
                host.load(&self.programs, archive).await?;
            }
            Ok(())
        }))
        .await
        .map(drop)
    }

    /// Starts a program of the control plane and, for the API server, waits until it is ready.
    pub async fn start_program(&self, program: Program) -> Result<()> {
        program.start(self.layout, &self.programs)?;
        if program == Program::ApiServer {
            api_ready(self.layout, &self.programs).await?;
            // The controller manager and the scheduler lose their leases and exit during a long API
            // server outage.
            Program::Controllers.start(self.layout, &self.programs)?;
            Program::Scheduler.start(self.layout, &self.programs)?;
        }
        Ok(())
    }

    async fn finish_startup(&self) -> Result<()> {
        let layout = self.layout;
        Program::Controllers.start(layout, &self.programs)?;
        Program::Scheduler.start(layout, &self.programs)?;
        for name in HOSTS {
            let go = self.host(name).directory().join("go");
            std::fs::write(&go, "").map_err(Error::file("write", go))?;
        }
        self.start_switch_proxy()?;
        self.api.apply_text(&manifests::all(layout)).await?;
        poll_until("three Ready nodes", NODE_READY_TIMEOUT, async || {
            self.api.nodes_ready(HOSTS.len()).await
        })
        .await?;
        self.api
            .deployment_ready("kube-system", "coredns", NODE_READY_TIMEOUT)
            .await
    }

    /// Starts the switch's kube-proxy, so that the test machine can reach Services whichever host
    /// is down.
    fn start_switch_proxy(&self) -> Result<()> {
        let layout = self.layout;
        let host = self.host(HOSTS[0]);
        let config = layout.control().join("switch-proxy.json");
        std::fs::write(&config, host_files::switch_proxy(host))
            .map_err(Error::file("write", &config))?;
        let daemon = Daemon {
            log: layout.control().join("switch-proxy.log"),
            cgroup: layout.control_cgroup(),
        };
        let namespace = format!("--net=/run/netns/{}", layout.switch());
        let proxy = self.programs.text("kube-proxy");
        let config = format!("--config={}", config.display());
        // kube-proxy exits when the Node it is named after is deleted, which some tests do.
        let again = r#"while true; do nsenter "$@"; sleep 0.5; done"#;
        daemon
            .start(
                Path::new("/usr/bin/bash"),
                &["-c", again, "again", &namespace, &proxy, &config],
            )
            .map(drop)
    }
}

async fn prepare(layout: Layout, hosts: &[Host], programs: &Programs) -> Result<()> {
    let control = layout.control();
    std::fs::create_dir_all(&control).map_err(Error::file("create", &control))?;
    for directory in MOUNT_POINTS {
        std::fs::create_dir_all(directory).map_err(Error::file("create", directory))?;
    }
    let bin = layout.bin();
    std::fs::create_dir_all(&bin).map_err(Error::file("create", &bin))?;
    for program in ["kubectl", "helm", "etcdctl", "ctr"] {
        let link = bin.join(program);
        std::os::unix::fs::symlink(programs.path(program), &link)
            .map_err(Error::file("link", link))?;
    }
    save(programs, Some(&layout.directory().join(PROGRAMS_FILE)))?;
    pki::create(layout)?;
    network::create(layout).await?;
    hosts
        .iter()
        .try_for_each(|host| host_files::write(*host, programs))
}

/// Powers the hosts on, and loads the images that every cluster needs.
async fn start_hosts(layout: Layout, hosts: &[Host], programs: &Programs) -> Result<()> {
    try_join_all(hosts.iter().map(|host| host.power_on())).await?;
    let pause = images::pause(programs, &layout.directory())?;
    let dns = images::dns(programs, &layout.directory())?;
    let loaded = try_join_all(hosts.iter().map(|host| async {
        host.runtime_ready(programs).await?;
        host.load(programs, &pause).await?;
        host.load(programs, &dns).await
    }));
    loaded.await.map(drop)
}

async fn api_ready(layout: Layout, programs: &Programs) -> Result<Kubernetes> {
    let api = Kubernetes::connect(layout.kubeconfig(), programs).await?;
    poll_until("the API server", API_READY_TIMEOUT, async || {
        if Program::ApiServer.process(layout).is_none() {
            // The process has exited, so stop waiting.
            return Ok(Err(kubernetes::tail(&Program::ApiServer.log(layout))));
        }
        match timeout(PROBE_TIMEOUT, api.is_ready()).await {
            Ok(answer) => answer.map(Ok).map_err(|error| error.to_string()),
            Err(_) => Err("no response".to_owned()),
        }
    })
    .await?
    .map_err(|log| Error::Unexpected(format!("the API server exited:\n{log}")))?;
    Ok(api)
}

/// Removes every process, cgroup, network namespace and file of a cluster.
async fn remove(layout: Layout) -> Result<()> {
    host::thaw_all(layout).await?;
    let names = cgroup::with_prefix(&layout.prefix());
    try_join_all(names.iter().map(|name| cgroup::kill(name))).await?;
    for name in HOSTS {
        let host = Host { layout, name };
        poll_until(
            &format!("the loop devices of {} to be released", host.node()),
            PROBE_TIMEOUT,
            async || match host.loop_devices().await {
                Ok(left) if left.is_empty() => Ok(()),
                Ok(left) => Err(left.join(", ")),
                Err(error) => Err(error.to_string()),
            },
        )
        .await?;
    }
    network::remove(layout).await?;
    try_join_all(names.iter().map(|name| cgroup::remove(name))).await?;
    let directory = layout.directory();
    if directory.exists() {
        let mut remove = tokio::process::Command::new("rm");
        remove.args(["--recursive", "--force", "--one-file-system"]);
        remove.arg(directory);
        output(remove, CLUSTER_REMOVAL_TIMEOUT).await?;
    }
    for mount_point in MOUNT_POINTS {
        // Removes only empty directories: a non-empty one may belong to the test machine.
        let _ = std::fs::remove_dir(mount_point);
    }
    Ok(())
}
