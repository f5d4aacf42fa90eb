//! Runs real etcd, as a reference for the checkers and a baseline for benchmarks.

use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use rustix::process::Signal;
use tokio::process::{Child, Command};

use crate::cluster::cgroup;
use crate::cluster::layout::{HOSTS, HostName, Layout};
use crate::command::{poll_until, run};
use crate::error::{Error, Result};
use crate::limits::{API_READY_TIMEOUT, GONE_TIMEOUT};
use crate::programs::Programs;

/// A pod's default grace period.
const STOP_GRACE: Duration = Duration::from_secs(30);

/// An etcd member. Dropping it kills its process.
pub struct Member {
    program: PathBuf,
    arguments: Vec<String>,
    log: PathBuf,
    child: Option<Child>,
    /// Its client URL.
    pub url: String,
    /// The URL of its JSON gateway.
    pub http_url: String,
}

/// Starts a cluster of `count` members, with data and logs under `directory`.
pub async fn start(programs: &Programs, directory: &Path, count: usize) -> Result<Vec<Member>> {
    start_with(
        programs,
        &programs.path("etcd"),
        directory,
        count,
        None,
        false,
    )
    .await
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

/// The flags that make `etcdctl` or etcd's load generator use the files in `tls`.
pub fn client_flags(tls: &Path) -> [String; 3] {
    [
        ("cacert", "ca.crt"),
        ("cert", "tls.crt"),
        ("key", "tls.key"),
    ]
    .map(|(flag, file)| format!("--{flag}={}", tls.join(file).display()))
}

/// Like [`start`], through `program`, and with mutual TLS for clients and peers if `tls` is given.
/// With `splits_http`, HTTP gets a port of its own, which makes gRPC cheaper for etcd.
pub async fn start_with(
    programs: &Programs,
    program: &Path,
    directory: &Path,
    count: usize,
    tls: Option<&Path>,
    splits_http: bool,
) -> Result<Vec<Member>> {
    let scheme = if tls.is_some() { "https" } else { "http" };
    // The client ports of all members come first, then the peer ports, and then the HTTP ports.
    let ports = (0..3 * count).map(|_| standby_testkit::free_port());
    let ports = ports
        .collect::<anyhow::Result<Vec<_>>>()
        .map_err(|error| Error::Unexpected(error.to_string()))?;
    let peers: Vec<String> = (0..count)
        .map(|i| format!("m{i}={scheme}://127.0.0.1:{}", ports[count + i]))
        .collect();
    let peers = peers.join(",");
    let mut members: Vec<Member> = (0..count)
        .map(|i| {
            let url = format!("{scheme}://127.0.0.1:{}", ports[i]);
            let peer = format!("{scheme}://127.0.0.1:{}", ports[count + i]);
            let data = directory.join(format!("m{i}"));
            Member {
                program: program.to_owned(),
                arguments: vec![
                    format!("--name=m{i}"),
                    format!("--data-dir={}", data.display()),
                    format!("--listen-client-urls={url}"),
                    format!("--advertise-client-urls={url}"),
                    format!("--listen-peer-urls={peer}"),
                    format!("--initial-advertise-peer-urls={peer}"),
                    format!("--initial-cluster={peers}"),
                    // Several rounds of `bench etcd` write more than the default of 2 GiB.
                    format!("--quota-backend-bytes={}", 8_u64 << 30),
                    "--log-level=warn".to_owned(),
                ],
                log: directory.join(format!("m{i}.log")),
                child: None,
                http_url: url.clone(),
                url,
            }
        })
        .collect();
    for (member, http_port) in members.iter_mut().zip(&ports[2 * count..]) {
        if splits_http {
            member.serve_http_at(format!("{scheme}://127.0.0.1:{http_port}"));
        }
        if let Some(tls) = tls {
            member
                .arguments
                .extend([tls_flags(tls, ""), tls_flags(tls, "peer-")].concat());
        }
        member.start()?;
    }
    let ctl = programs.text("etcdctl");
    let urls: Vec<&str> = members.iter().map(|member| member.url.as_str()).collect();
    let endpoints = format!("--endpoints={}", urls.join(","));
    let mut arguments = vec![endpoints, "endpoint".to_owned(), "health".to_owned()];
    arguments.extend(tls.into_iter().flat_map(client_flags));
    poll_until("etcd to become healthy", API_READY_TIMEOUT, async || {
        let health = run(&ctl, &arguments).await;
        health.map(drop).map_err(|error| error.to_string())
    })
    .await?;
    Ok(members)
}

/// Prepares the member that runs in the network namespace of one of the three hosts. It has mutual
/// TLS, with the files in the directories `tls` for clients and `peer_tls` for the other members.
pub fn on_host(
    programs: &Programs,
    directory: &Path,
    layout: Layout,
    host: HostName,
    tls: &Path,
    peer_tls: &Path,
) -> Member {
    let peer = |host| format!("https://{}:2380", layout.host_address(host));
    let peers = HOSTS.map(|host| format!("{host}={}", peer(host))).join(",");
    let url = format!("https://{}:2379", layout.host_address(host));
    let peer = peer(host);
    Member {
        program: "nsenter".into(),
        arguments: [
            format!("--net=/run/netns/{}", layout.node_name(host)),
            programs.text("etcd"),
            format!("--name={host}"),
            format!("--data-dir={}/{host}", directory.display()),
            format!("--listen-client-urls={url}"),
            format!("--advertise-client-urls={url}"),
            format!("--listen-peer-urls={peer}"),
            format!("--initial-advertise-peer-urls={peer}"),
            format!("--initial-cluster={peers}"),
            "--log-level=warn".to_owned(),
        ]
        .into_iter()
        .chain(tls_flags(tls, ""))
        .chain(tls_flags(peer_tls, "peer-"))
        .collect(),
        log: directory.join(format!("{host}.log")),
        child: None,
        http_url: url.clone(),
        url,
    }
}

impl Member {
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
        if let Some((pid, child)) = self.pid().zip(self.child.as_mut()) {
            cgroup::signal(pid.cast_signed(), Signal::TERM);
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
        tokio::time::timeout(GONE_TIMEOUT, child.kill())
            .await
            .map_err(|_| Error::Unexpected("etcd did not exit after SIGKILL".to_owned()))?
            .map_err(Error::file("kill", &self.program))
    }
}
