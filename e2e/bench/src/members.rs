//! Three members of etcd with default timeouts and mutual TLS, on the hosts of a network like that of
//! the local Kubernetes.

use std::path::{Path, PathBuf};

use standby_testkit::Certificates;
use tempfile::TempDir;

use standby_e2e::cluster::layout::{HOSTS, Layout};
use standby_e2e::cluster::{Cluster, cgroup, network};
use standby_e2e::command::poll_until;
use standby_e2e::error::{Error, Result};
use standby_e2e::etcd::{self, Member};
use standby_e2e::limits::API_READY_TIMEOUT;
use standby_e2e::load::application::Application;
use standby_e2e::programs;
use standby_e2e::progress::Progress;
use standby_workload::{Target, Tls};

/// The running members. The caller removes their network.
pub(crate) struct Members {
    layout: Layout,
    /// The members, in the order of [`HOSTS`].
    pub processes: Vec<Member>,
    client_tls: Tls,
    /// For each member, the `cgroup.procs` files that it joins.
    cgroups: Vec<Vec<PathBuf>>,
    _certificates: Certificates,
    _data: TempDir,
}

impl Members {
    pub async fn start(layout: Layout, progress: &Progress) -> Result<Self> {
        let programs = programs::build_etcd(progress)?;
        network::create(layout).await?;
        let failed = |error| Error::Unexpected(format!("cannot issue a certificate: {error:#}"));
        let certificates = Certificates::make().map_err(failed)?;
        let data = TempDir::new().map_err(Error::file("create", std::env::temp_dir()))?;
        let mut processes = Vec::new();
        for host in HOSTS {
            let tls = certificates.for_node(&layout.node_name(host));
            let tls = tls.map_err(failed)?;
            let peer_tls = data.path().join(format!("{host}-peer-tls"));
            certificates
                .for_peer(&layout.host_address(host), &peer_tls)
                .map_err(failed)?;
            let mut member = etcd::on_host(&programs, data.path(), layout, host, &tls, &peer_tls);
            member.serve_http_at("https://127.0.0.1:2381".to_owned());
            member.start()?;
            processes.push(member);
        }
        Ok(Self {
            layout,
            processes,
            cgroups: Vec::new(),
            client_tls: read_tls(&certificates.for_node("client").map_err(failed)?)?,
            _certificates: certificates,
            _data: data,
        })
    }

    /// Gives each member the share of the CPUs that a pod with this request has on a host of `cluster`.
    pub fn run_like_pods(&mut self, cluster: &Cluster, millicores: usize) -> Result<()> {
        for host in HOSTS {
            let name = format!("{}/kubepods/burstable/etcd", cluster.host(host).node());
            self.cgroups.push(cgroup::create(&name)?);
            cgroup::request_cpu(&name, millicores)?;
        }
        self.join_cgroups()
    }

    /// Call this after a member was started.
    pub fn join_cgroups(&self) -> Result<()> {
        for (member, files) in self.processes.iter().zip(&self.cgroups) {
            let Some(pid) = member.pid() else { continue };
            for file in files {
                std::fs::write(file, pid.to_string()).map_err(Error::file("write", file))?;
            }
        }
        Ok(())
    }

    pub fn name(&self, index: usize) -> String {
        self.layout.node_name(HOSTS[index])
    }

    pub fn target(&self, index: usize) -> Target {
        Target {
            endpoints: vec![self.processes[index].url.clone()],
            tls: Some(Tls {
                server_name: self.name(index),
                ..self.client_tls.clone()
            }),
        }
    }

    /// Waits until every member serves linearizable reads, and returns the leader's index.
    pub async fn leader(&self) -> Result<usize> {
        let find = async || {
            let mut leader = None;
            for index in 0..HOSTS.len() {
                let mut client = self.target(index).quick_client().await?;
                client.get("any", None).await?;
                let status = client.status().await?;
                if status.header().map(etcd_client::ResponseHeader::member_id)
                    == Some(status.leader())
                {
                    leader = Some(index);
                }
            }
            leader.ok_or_else(|| Error::Unexpected("there is no leader".to_owned()))
        };
        poll_until(
            "three healthy members of etcd",
            API_READY_TIMEOUT,
            async || find().await.map_err(|error| error.to_string()),
        )
        .await
    }

    /// An application that knows the members' names, and their client URLs.
    pub fn application(&self) -> Result<(Application, Vec<String>)> {
        let layout = self.layout;
        let names = HOSTS.map(|host| (layout.node_name(host), layout.host_address(host)));
        let endpoints = HOSTS.map(|host| format!("https://{}:2379", layout.node_name(host)));
        Ok((
            Application::with_names(&self.client_tls, &names)?,
            endpoints.into(),
        ))
    }

    /// Takes a member's link down before it is killed, so that it sends no TCP resets.
    pub async fn power_off(&mut self, index: usize) -> Result<()> {
        network::set_link(self.layout, HOSTS[index], false).await?;
        self.processes[index].kill().await
    }

    /// Starts the members that are down, waits until all are healthy, and returns the leader's index.
    pub async fn heal(&mut self) -> Result<usize> {
        for (member, host) in self.processes.iter_mut().zip(HOSTS) {
            if member.pid().is_none() {
                network::set_link(self.layout, host, true).await?;
                member.start()?;
            }
        }
        self.join_cgroups()?;
        self.leader().await
    }
}

fn read_tls(directory: &Path) -> Result<Tls> {
    let read = |name| {
        let path = directory.join(name);
        std::fs::read_to_string(&path).map_err(Error::file("read", &path))
    };
    Ok(Tls {
        authority: read("ca.crt")?,
        certificate: read("tls.crt")?,
        key: read("tls.key")?,
        server_name: String::new(),
    })
}
