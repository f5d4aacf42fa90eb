//! The flags and the process of one member of real etcd.

use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use standby_e2e_base::error::{Error, Result};
use tokio::process::{Child, Command};

use crate::free_port;

/// A pod's default grace period.
const STOP_GRACE: Duration = Duration::from_secs(30);
const KILL_TIMEOUT: Duration = Duration::from_secs(20);

/// The name of a member, and where it listens.
#[derive(Clone, Debug)]
pub struct EtcdUrls {
    /// Its name.
    pub name: String,
    /// Its URL for clients.
    pub client: String,
    /// Its URL for the other members.
    pub peer: String,
}

impl EtcdUrls {
    /// The member `m{index}` on free ports of loopback. The schemes are `http` or `https`.
    pub fn on_loopback(index: usize, client_scheme: &str, peer_scheme: &str) -> Result<Self> {
        Ok(Self {
            name: format!("m{index}"),
            client: Self::free_url(client_scheme)?,
            peer: Self::free_url(peer_scheme)?,
        })
    }

    /// A URL with a free port of loopback.
    pub fn free_url(scheme: &str) -> Result<String> {
        let port = free_port().map_err(|error| Error::Unexpected(format!("{error:#}")))?;
        Ok(format!("{scheme}://127.0.0.1:{port}"))
    }

    /// The member `name` on etcd's usual ports of `address`. Its clients use TLS.
    #[must_use]
    pub fn at(name: &str, address: &str, peer_scheme: &str) -> Self {
        Self {
            name: name.to_owned(),
            client: format!("https://{address}:2379"),
            peer: format!("{peer_scheme}://{address}:2380"),
        }
    }

    /// The flags that identify this member of `cluster`. `etcdutl snapshot restore` takes them too.
    #[must_use]
    pub fn identity_flags(&self, cluster: &[Self]) -> Vec<String> {
        let peers: Vec<_> = (cluster.iter())
            .map(|member| format!("{}={}", member.name, member.peer))
            .collect();
        vec![
            format!("--name={}", self.name),
            format!("--initial-advertise-peer-urls={}", self.peer),
            format!("--initial-cluster={}", peers.join(",")),
        ]
    }

    /// The flags that start this member of `cluster`.
    #[must_use]
    pub fn flags(&self, cluster: &[Self]) -> Vec<String> {
        let mut flags = self.identity_flags(cluster);
        flags.extend([
            format!("--listen-client-urls={}", self.client),
            format!("--advertise-client-urls={}", self.client),
            format!("--listen-peer-urls={}", self.peer),
        ]);
        flags
    }
}

/// An etcd member. Dropping it kills its process.
pub struct EtcdMember {
    program: PathBuf,
    arguments: Vec<String>,
    log: PathBuf,
    child: Option<Child>,
    /// Its client URL.
    pub url: String,
    /// The URL of its JSON gateway.
    pub http_url: String,
}

impl EtcdMember {
    /// Prepares the member `own` of `cluster`. Its data and its log are named after it, in `directory`.
    #[must_use]
    pub fn new(program: &Path, directory: &Path, own: &EtcdUrls, cluster: &[EtcdUrls]) -> Self {
        let mut arguments = own.flags(cluster);
        arguments.push(format!(
            "--data-dir={}",
            directory.join(&own.name).display()
        ));
        Self {
            program: program.to_owned(),
            arguments,
            log: directory.join(format!("{}.log", own.name)),
            child: None,
            url: own.client.clone(),
            http_url: own.client.clone(),
        }
    }

    /// Runs the member in the network namespace `name`.
    #[must_use]
    pub fn in_namespace(mut self, name: &str) -> Self {
        let etcd = std::mem::replace(&mut self.program, "nsenter".into());
        let prefix = [
            format!("--net=/run/netns/{name}"),
            etcd.display().to_string(),
        ];
        self.arguments.splice(..0, prefix);
        self
    }

    /// Requires mutual TLS of clients, with the files `tls.crt`, `tls.key` and `ca.crt` in `tls`.
    pub fn secure_clients(&mut self, tls: &Path) {
        self.add_flags(&tls_flags(tls, ""));
    }

    /// Like [`Self::secure_clients`], for the other members.
    pub fn secure_peers(&mut self, tls: &Path) {
        self.add_flags(&tls_flags(tls, "peer-"));
    }

    /// Moves HTTP to `url` from the next start on. etcd then serves gRPC with less CPU, but clients
    /// of its JSON gateway, such as Patroni, can no longer use the client URL.
    pub fn serve_http_at(&mut self, url: String) {
        self.arguments
            .push(format!("--listen-client-http-urls={url}"));
        self.http_url = url;
    }

    /// Adds or overrides flags from the next start on.
    pub fn add_flags(&mut self, flags: &[String]) {
        self.arguments.extend_from_slice(flags);
    }

    /// The ID of the running process.
    #[must_use]
    pub fn pid(&self) -> Option<u32> {
        self.child.as_ref()?.id()
    }

    /// Starts the member's process.
    pub fn start(&mut self) -> Result<()> {
        let log = std::fs::OpenOptions::new()
            .create(true)
            .append(true)
            .open(&self.log);
        let log = log.map_err(Error::file("open", &self.log))?;
        let child = Command::new(&self.program)
            .args(&self.arguments)
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(log)
            .kill_on_drop(true)
            .spawn()
            .map_err(|source| Error::Start {
                program: "etcd".to_owned(),
                source,
            })?;
        self.child = Some(child);
        Ok(())
    }

    /// Stops the member with SIGTERM, on which a leader transfers its leadership, and waits for it to exit.
    pub async fn stop(&mut self) -> Result<()> {
        let pid = self.pid().and_then(|pid| Pid::from_raw(pid.cast_signed()));
        if let Some((pid, child)) = pid.zip(self.child.as_mut()) {
            // This fails only if the member has already exited.
            let _ = kill_process(pid, Signal::TERM);
            // A member that takes longer is killed, as by a kubelet.
            let _ = tokio::time::timeout(STOP_GRACE, child.wait()).await;
        }
        self.kill().await
    }

    /// Kills the member with SIGKILL and waits for it to exit.
    pub async fn kill(&mut self) -> Result<()> {
        let Some(mut child) = self.child.take() else {
            return Ok(());
        };
        if child.id().is_none() {
            return Ok(());
        }
        tokio::time::timeout(KILL_TIMEOUT, child.kill())
            .await
            .map_err(|_| Error::Unexpected("etcd did not exit after SIGKILL".to_owned()))?
            .map_err(Error::file("kill", &self.program))
    }
}

/// The flags for mutual TLS with the files in `tls`. `port` is empty for clients, or `peer-`.
fn tls_flags(tls: &Path, port: &str) -> [String; 4] {
    let tls = tls.display();
    [
        format!("--{port}cert-file={tls}/tls.crt"),
        format!("--{port}key-file={tls}/tls.key"),
        format!("--{port}trusted-ca-file={tls}/ca.crt"),
        format!("--{port}client-cert-auth"),
    ]
}
