//! What an application's pod has, for a program on the test machine: a client certificate, and the
//! DNS names of a cluster.

use std::fmt::Write;
use std::path::Path;

use k8s_openapi::api::core::v1::Service;
use kube::ResourceExt;
use kube::api::ListParams;
use standby_api::addresses::MEMBER_PORTS;
use tempfile::TempDir;
use tokio::process::Command;

use crate::cluster::cgroup;
use crate::cluster::data_plane::DataPlane;
use crate::cluster::layout::{API_PORT, Layout};
use crate::command::poll_until;
use crate::database::Database;
use crate::error::{Error, Result};
use crate::kubernetes::pod_address;
use crate::limits::CLUSTER_READY_TIMEOUT;
use standby_workload::Tls;

/// An address at which an application reaches an etcd cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Address {
    /// The Service `NAME-ha`.
    HighAvailability,
    /// The Service `NAME-relay`, which leads to the relay on the client's host.
    Relay,
    /// The three member ports of that Service.
    MemberPorts,
    /// The Service `NAME-rw`.
    ReadWrite,
    /// The list of all nodes, by their stable names.
    Nodes,
}

impl Address {
    /// The member ports if `db` has them, and otherwise the relay's usual port.
    pub async fn of_relay(db: &Database<'_>) -> Result<Self> {
        let relay = db.resource().get(&db.name).await?.spec.relay;
        Ok(match relay.and_then(|relay| relay.member_ports) {
            Some(true) => Self::MemberPorts,
            _ => Self::Relay,
        })
    }

    /// The client URLs, as the manual gives them.
    pub async fn endpoints(self, db: &Database<'_>) -> Result<Vec<String>> {
        let service = |kind| vec![format!("https://{}-{kind}:2379", db.name)];
        Ok(match self {
            Self::HighAvailability => service("ha"),
            Self::Relay => service("relay"),
            Self::MemberPorts => MEMBER_PORTS
                .map(|port| format!("https://{}-relay:{port}", db.name))
                .into(),
            Self::ReadWrite => service("rw"),
            Self::Nodes => {
                let nodes = db.status().await?.nodes.into_iter();
                nodes
                    .map(|node| format!("https://{}.{}-nodes:2384", node.name, db.name))
                    .collect()
            }
        })
    }
}

/// A temporary directory with a client certificate and a hosts file.
pub struct Application {
    directory: TempDir,
    /// The Node name of its host, or `None` for the test machine.
    node: Option<String>,
    /// A process of its pod, if it runs in one.
    pod_process: Option<i32>,
    /// The port on which it listens if it is a kube-apiserver.
    pub api_port: u16,
}

impl Application {
    /// An application of `db`, which knows the Services and nodes by their current addresses.
    pub async fn new(db: &Database<'_>) -> Result<Self> {
        let tls = db.target().await?.tls;
        let tls = tls.ok_or_else(|| Error::Unexpected(format!("{} has no TLS", db.name)))?;
        Self::with_names(&tls, &Self::names_of(db).await?)
    }

    /// Gives the names of `db` their current addresses, as DNS would after it was created again.
    pub async fn refresh_names(&self, db: &Database<'_>) -> Result<()> {
        self.write_hosts(&Self::names_of(db).await?)
    }

    async fn names_of(db: &Database<'_>) -> Result<Vec<(String, String)>> {
        let services = db.cluster.api.objects::<Service>(&db.namespace);
        let mut names = Vec::new();
        for service in services.list(&ListParams::default()).await? {
            let name = service.name_any();
            let address = service.spec.and_then(|spec| spec.cluster_ip);
            names.extend(
                address
                    .filter(|address| address != "None")
                    .map(|address| (name, address)),
            );
        }
        for node in db.status().await?.nodes {
            // A cluster is Ready before its replicas' pods have started.
            let what = format!("the address of {}", node.name);
            let address = poll_until(&what, CLUSTER_READY_TIMEOUT, async || {
                let pod = db.pod(&node.name).await;
                let address = pod.and_then(|pod| Ok(pod_address(&pod)?.to_owned()));
                address.map_err(|error| error.to_string())
            })
            .await?;
            names.push((format!("{}.{}-nodes", node.name, db.name), address));
        }
        Ok(names)
    }

    /// Writes in place, because a running program has the file mounted.
    fn write_hosts(&self, names: &[(String, String)]) -> Result<()> {
        let mut hosts = "127.0.0.1 localhost\n".to_owned();
        for (name, address) in names {
            // Writing to a `String` cannot fail.
            let _ = writeln!(hosts, "{address} {name}");
        }
        let path = self.directory().join("hosts");
        std::fs::write(&path, hosts).map_err(Error::file("write", &path))
    }

    /// An application that resolves each name to the IP address paired with it.
    pub fn with_names(tls: &Tls, names: &[(String, String)]) -> Result<Self> {
        let directory = TempDir::new().map_err(Error::file("create", std::env::temp_dir()))?;
        for (name, text) in [
            ("ca.crt", &tls.authority),
            ("tls.crt", &tls.certificate),
            ("tls.key", &tls.key),
        ] {
            let path = directory.path().join(name);
            std::fs::write(&path, text).map_err(Error::file("write", &path))?;
        }
        let application = Self {
            directory,
            node: None,
            pod_process: None,
            api_port: API_PORT + 1,
        };
        application.write_hosts(names)?;
        Ok(application)
    }

    /// Moves the application to a host, given by its Node name, so that it uses that host's
    /// kube-proxy and relay.
    #[must_use]
    pub fn on_host(mut self, node: &str) -> Self {
        self.node = Some(node.to_owned());
        self
    }

    /// Moves the application into the pod of `process`, whose network and hosts file it then uses.
    pub fn in_pod_of(mut self, process: i32) -> Result<Self> {
        let hosts = format!("/proc/{process}/root/etc/hosts");
        std::fs::copy(&hosts, self.directory().join("hosts"))
            .map_err(Error::file("copy", hosts))?;
        self.pod_process = Some(process);
        Ok(self)
    }

    /// The IP address at which the application is reachable.
    pub fn address(&self, layout: Layout) -> String {
        let host = self
            .node
            .as_ref()
            .and_then(|node| layout.host_of_node(node));
        host.map_or_else(
            || layout.control_address(),
            |host| layout.host_address(host),
        )
    }

    /// The directory with the certificates. The test may add its own files.
    pub fn directory(&self) -> &Path {
        self.directory.path()
    }

    /// Runs `program` in a mount namespace with the application's `/etc/hosts`.
    pub fn command(&self, program: &Path) -> Command {
        let mut script = r#"mount --bind "$0" /etc/hosts && exec "$@""#.to_owned();
        if let (Some(node), Ok(DataPlane::Cilium(_))) = (&self.node, DataPlane::selected()) {
            // Cilium translates a Service's address in the sockets of its host's cgroup.
            let members = cgroup::v2_directory(node).join("host/cgroup.procs");
            script = format!("echo $$ > {} && {script}", members.display());
        }
        let of_pod = self.pod_process.map(|pid| format!("/proc/{pid}/ns/net"));
        let network = of_pod.or(self.node.as_ref().map(|node| format!("/run/netns/{node}")));
        let enter = |network| ["nsenter".to_owned(), format!("--net={network}")];
        let mut command = Command::new("unshare");
        command
            .args(["--mount", "sh", "-c", &script])
            .arg(self.directory().join("hosts"))
            .args(network.into_iter().flat_map(enter))
            .arg(program)
            .kill_on_drop(true);
        for proxy in ["HTTPS_PROXY", "https_proxy"] {
            command.env_remove(proxy);
        }
        command
    }
}
