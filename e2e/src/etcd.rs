//! Runs real etcd, as a reference for the checkers and a baseline for benchmarks.

use std::path::Path;

pub use standby_testkit::EtcdMember as Member;
use standby_testkit::EtcdUrls;

use crate::cluster::layout::{HOSTS, HostName, Layout};
use crate::command::{poll_until, run};
use crate::error::Result;
use crate::limits::API_READY_TIMEOUT;
use crate::programs::Programs;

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
    let cluster = (0..count).map(|index| EtcdUrls::on_loopback(index, scheme, scheme));
    let cluster = cluster.collect::<Result<Vec<_>>>()?;
    let mut members = Vec::new();
    for own in &cluster {
        let mut member = Member::new(program, directory, own, &cluster);
        member.add_flags(&[
            // Several rounds of `bench etcd` write more than the default of 2 GiB.
            format!("--quota-backend-bytes={}", 8_u64 << 30),
            "--log-level=warn".to_owned(),
        ]);
        if splits_http {
            member.serve_http_at(EtcdUrls::free_url(scheme)?);
        }
        if let Some(tls) = tls {
            member.secure_clients(tls);
            member.secure_peers(tls);
        }
        member.start()?;
        members.push(member);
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
    let urls = |host| EtcdUrls::at(&format!("{host}"), &layout.host_address(host), "https");
    let mut member = Member::new(
        &programs.path("etcd"),
        directory,
        &urls(host),
        &HOSTS.map(urls),
    );
    member.add_flags(&["--log-level=warn".to_owned()]);
    member.secure_clients(tls);
    member.secure_peers(peer_tls);
    member.in_namespace(&layout.node_name(host))
}
