//! A local Kubernetes whose API fails with its hosts. As in kubeadm's stacked topology, each host
//! runs a member of etcd and an API server that uses only this member.
//!
//! Pods reach the API servers through their Service. Everything else goes through a load balancer at
//! the control plane's usual address, which runs in this process.

use serde_json::Value;
use standby_testkit::EtcdUrls;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;

use super::control_plane::Program;
use super::host::Host;
use super::layout::{API_PORT, HOSTS, HostName, Layout};
use super::{Cluster, PROBE_TIMEOUT};
use crate::command::{poll_until, run};
use crate::error::{Error, Result};
use crate::kubernetes::{Kubernetes, tail};
use crate::limits::API_READY_TIMEOUT;
use crate::programs::Programs;
use crate::progress::Progress;

/// A running local Kubernetes with an API server on each host. Its API is unreachable from outside
/// its pods once this is dropped.
pub struct ZonalCluster {
    /// The cluster.
    pub cluster: Cluster,
    /// The host to which the load balancer leads.
    route: watch::Sender<HostName>,
}

impl ZonalCluster {
    /// Creates cluster `number`, after removing any leftovers of an earlier run.
    pub async fn up(number: u8, progress: &Progress) -> Result<Self> {
        let layout = Layout::new(number);
        let route = watch::Sender::new(HOSTS[0]);
        let start_api = async |programs: &Programs| {
            let address = format!("{}:{API_PORT}", layout.control_address());
            let listener = TcpListener::bind(&address).await;
            let listener = listener.map_err(Error::file("listen on", &address))?;
            tokio::spawn(balance(listener, layout, route.subscribe()));
            let hosts = HOSTS.map(|name| Host { layout, name });
            for host in hosts {
                start_member(host, programs)?;
            }
            let api = Kubernetes::connect(layout.kubeconfig(), programs).await?;
            // API servers that start at once on an empty store compete to initialize it.
            for host in hosts {
                start_api_server(host, programs, &api).await?;
            }
            Ok(api)
        };
        let cluster = Cluster::up_around(layout, start_api, progress).await?;
        Ok(Self { cluster, route })
    }

    /// Makes the load balancer avoid a host, as its health checks would soon after the host's loss.
    pub fn route_around(&self, avoided: HostName) {
        self.route.send_if_modified(|current| {
            let must_change = *current == avoided;
            if must_change {
                *current = previous(avoided);
            }
            must_change
        });
    }

    /// Powers a host on, and waits for its API server.
    pub async fn power_on(&self, host: Host) -> Result<()> {
        let Cluster { programs, api, .. } = &self.cluster;
        host.power_on().await?;
        start_member(host, programs)?;
        start_api_server(host, programs, api).await
    }

    /// Makes the member on a host the leader of the API's etcd.
    pub async fn move_etcd_leader(&self, to: HostName) -> Result<()> {
        let status = self
            .etcdctl(&[to], &["endpoint", "status", "--write-out=json"])
            .await?;
        let status: Value = serde_json::from_str(&status)?;
        let id = status[0]["Status"]["header"]["member_id"].as_u64();
        let id = id.ok_or_else(|| Error::Unexpected(format!("no member ID in {status}")))?;
        self.etcdctl(&HOSTS, &["move-leader", &format!("{id:x}")])
            .await
            .map(drop)
    }

    async fn etcdctl(&self, members: &[HostName], command: &[&str]) -> Result<String> {
        let layout = self.cluster.layout;
        let urls: Vec<_> = members
            .iter()
            .map(|host| member(layout, *host).client)
            .collect();
        let pki = layout.pki();
        let pki = pki.display();
        let mut arguments = vec![
            format!("--endpoints={}", urls.join(",")),
            format!("--cacert={pki}/ca-etcd.crt"),
            format!("--cert={pki}/etcd-client.crt"),
            format!("--key={pki}/etcd-client.key"),
        ];
        arguments.extend(command.iter().map(|word| (*word).to_owned()));
        run(&self.cluster.programs.text("etcdctl"), &arguments).await
    }
}

/// The host that comes before `host` when the hosts take turns.
pub fn previous(host: HostName) -> HostName {
    let index = HOSTS.iter().position(|other| *other == host).unwrap_or(0);
    HOSTS[(index + HOSTS.len() - 1) % HOSTS.len()]
}

fn member(layout: Layout, host: HostName) -> EtcdUrls {
    EtcdUrls::at(&format!("{host}"), &layout.host_address(host), "http")
}

fn start_member(host: Host, programs: &Programs) -> Result<()> {
    let cluster = HOSTS.map(|name| member(host.layout, name));
    let mut flags = member(host.layout, host.name).flags(&cluster);
    flags.push(format!(
        "--data-dir={}",
        host.directory().join("etcd").display()
    ));
    Program::Etcd.start_on(host, programs, &flags)
}

/// Starts the API server of a host, and waits until it is ready.
async fn start_api_server(host: Host, programs: &Programs, api: &Kubernetes) -> Result<()> {
    let address = host.layout.host_address(host.name);
    let flags = [
        format!("--advertise-address={address}"),
        format!("--bind-address={address}"),
        format!("--etcd-servers={}", member(host.layout, host.name).client),
    ];
    Program::ApiServer.start_on(host, programs, &flags)?;
    let server = format!("--server=https://{address}:{API_PORT}");
    let limit = format!("--request-timeout={}s", PROBE_TIMEOUT.as_secs());
    let log = host.logs().join("kube-apiserver.log");
    let what = format!("the API server on {}", host.node());
    poll_until(&what, API_READY_TIMEOUT, async || {
        let ready = api
            .kubectl(&[&server, &limit, "get", "--raw", "/readyz"])
            .await;
        ready.map(drop).map_err(|_| tail(&log))
    })
    .await
}

/// Forwards connections to the API server that `route` names, and closes them when it changes.
async fn balance(listener: TcpListener, layout: Layout, mut route: watch::Receiver<HostName>) {
    loop {
        let mut client = tokio::select! {
            Ok((client, _)) = listener.accept() => client,
            changed = route.changed() => match changed {
                Ok(()) => continue,
                Err(_) => return,
            },
        };
        let address = layout.host_address(*route.borrow_and_update());
        let mut route = route.clone();
        tokio::spawn(async move {
            let forward = async {
                let mut server = TcpStream::connect((address, API_PORT)).await?;
                client.set_nodelay(true)?;
                server.set_nodelay(true)?;
                tokio::io::copy_bidirectional(&mut client, &mut server).await
            };
            // The client sees any error as a closed connection.
            tokio::select! {
                _ = forward => {}
                _ = route.changed() => {}
            }
        });
    }
}
