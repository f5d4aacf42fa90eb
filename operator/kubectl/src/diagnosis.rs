//! `usage` and `top`: ask the nodes what fills the database, and who loads it.

mod nodes;

use std::collections::BTreeMap;
use std::net::IpAddr;

use futures::future::{join_all, try_join_all};
use k8s_openapi::api::core::v1::Pod;
use kube::api::ListParams;
use kube::{Api, ResourceExt};
use serde::Serialize;
use standby_api::{Interface, NodeRole, StandbyCluster};
use standby_diagnosis::client::Login;
use standby_diagnosis::endpoint::Query;
use standby_diagnosis::limits::NAME_BYTES_MAX;
use standby_diagnosis::top::Report;
use standby_diagnosis::usage::Usage;

use self::nodes::Nodes;
use crate::cli;
use crate::client::{ApiCall, ApiClient};
use crate::cluster::{full_name, members, refused};
use crate::document::Header;
use crate::error::{Error, Result};
use crate::limits::{ACTIVITY_WINDOW, CLIENTS_NAMED_MAX};
use crate::progress::ProgressLine;

/// Output of `usage`.
#[derive(Serialize)]
pub(crate) struct UsageDocument {
    #[serde(flatten)]
    pub header: Header,
    pub interface: Interface,
    pub node: String,
    #[serde(flatten)]
    pub usage: Usage,
}

/// Output of `top`.
#[derive(Serialize)]
pub(crate) struct TopDocument {
    #[serde(flatten)]
    pub header: Header,
    pub interface: Interface,
    /// The nodes whose load is included.
    pub nodes: Vec<String>,
    /// The error of each other node.
    pub missing: BTreeMap<String, String>,
    #[serde(flatten)]
    pub report: Report,
    /// The pod that has a client's address, as `NAMESPACE/NAME`.
    pub pods: BTreeMap<String, String>,
}

/// A node's part in writes. The order is that of preference for a scan.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum ScanRole {
    /// Writes do not wait for it.
    Replica,
    Standby,
    Primary,
    /// It may be far away and behind.
    GroupMember,
}

/// Orders nodes by how well they suit a scan, best first.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct ScanRank<'a> {
    is_unhealthy: bool,
    role: ScanRole,
    lag: Option<i64>,
    name: &'a String,
}

/// The names of all nodes, starting with the one that is best to scan.
fn nodes_of(cluster: &StandbyCluster) -> Result<Vec<String>> {
    let mut nodes = Vec::new();
    if let Some(status) = cluster.status.as_ref().filter(|_| !cluster.spec.hibernated) {
        nodes.extend(status.nodes.iter().map(|node| ScanRank {
            is_unhealthy: !node.healthy,
            role: match node.role {
                NodeRole::Replica => ScanRole::Replica,
                NodeRole::Synchronous => ScanRole::Standby,
                NodeRole::Primary => ScanRole::Primary,
            },
            lag: node.lag,
            name: &node.name,
        }));
        nodes.extend(members(status).map(|node| ScanRank {
            is_unhealthy: !node.serving,
            role: ScanRole::GroupMember,
            lag: None,
            name: &node.name,
        }));
    }
    if nodes.is_empty() {
        let why = format!("{} has no running node", full_name(cluster));
        return Err(refused(why, "`kubectl standby status` shows why"));
    }
    nodes.sort_unstable();
    let mut names: Vec<String> = Vec::new();
    for ScanRank { name, .. } in nodes {
        if !names.contains(name) {
            names.push(name.clone());
        }
    }
    Ok(names)
}

pub(crate) async fn usage(api: &ApiClient, args: &cli::Usage) -> Result<UsageDocument> {
    let cluster = api.find(args.common.cluster.as_deref()).await?;
    let found = nodes_of(&cluster)?;
    let node = args.node.as_ref().unwrap_or(&found[0]).clone();
    if !found.contains(&node) {
        return Err(Error::Node {
            cluster: full_name(&cluster),
            given: node,
            found,
        });
    }
    let nodes = Nodes::new(api, &cluster, &args.common).await?;
    Ok(UsageDocument {
        header: Header::of("Usage", &cluster),
        interface: cluster.spec.interface,
        usage: Box::pin(nodes.usage(&node)).await?,
        node,
    })
}

/// Asks every node, because followers answer clients too. Fails only if none answers.
pub(crate) async fn top(api: &ApiClient, args: &cli::Top) -> Result<TopDocument> {
    let cluster = api.find(args.common.cluster.as_deref()).await?;
    let mut names = nodes_of(&cluster)?;
    names.sort_unstable();
    let mut nodes = Nodes::new(api, &cluster, &args.common).await?;
    nodes.query.duration = args.duration;
    let note = format!("counting for {:?} on {}", args.duration, names.join(", "));
    let _progress = ProgressLine::start(note);
    let results = join_all(names.iter().map(|name| nodes.top(name))).await;
    let mut counted = Vec::new();
    let mut reports = Vec::new();
    let mut failures = Vec::new();
    for (name, result) in names.into_iter().zip(results) {
        match result {
            Ok(report) => {
                counted.push(name);
                reports.push(report);
            }
            Err(error) => failures.push((name, error)),
        }
    }
    if counted.is_empty() {
        let (_, first_error) = failures.swap_remove(0);
        return Err(first_error);
    }
    let report = Report::merge(&reports, args.common.limit);
    let failures = failures.into_iter();
    Ok(TopDocument {
        header: Header::of("Top", &cluster),
        interface: cluster.spec.interface,
        nodes: counted,
        missing: failures
            .map(|(name, error)| (name, error.to_string()))
            .collect(),
        pods: pods_of(api, &cluster, &report).await,
        report,
    })
}

/// Briefly counts the load on the keys with `prefix`. Each healthy node must answer, because it
/// knows only its own clients.
pub(crate) async fn activity(
    api: &ApiClient,
    cluster: &StandbyCluster,
    login: Option<Login>,
    prefix: &[u8],
) -> Result<Report> {
    let mut query = Query {
        duration: ACTIVITY_WINDOW,
        ..Query::default()
    };
    query.grouping.prefix = prefix[..prefix.len().min(NAME_BYTES_MAX)].to_vec();
    let nodes = Nodes::with_login(api, cluster, login, query);
    let is_down = |name: &str| {
        cluster.status.as_ref().is_some_and(|status| {
            (status.nodes.iter()).any(|node| node.name == name && !node.healthy)
                || members(status).any(|node| node.name == name && !node.serving)
        })
    };
    let ask = async |name: &String| {
        if !is_down(name) {
            return nodes.top(name).await;
        }
        let asked = tokio::time::timeout(3 * ACTIVITY_WINDOW, nodes.top(name)).await;
        Ok(asked.ok().and_then(Result::ok).unwrap_or_default())
    };
    let reports = try_join_all(nodes_of(cluster)?.iter().map(ask)).await?;
    Ok(Report::merge(&reports, 0))
}

/// Finds the pods of the busiest clients by their addresses, among the pods that the user may list.
async fn pods_of(
    api: &ApiClient,
    cluster: &StandbyCluster,
    report: &Report,
) -> BTreeMap<String, String> {
    let namespace = cluster.namespace().unwrap_or_default();
    let find = async |address: &String| {
        let selector = format!("status.podIP={}", address.parse::<IpAddr>().ok()?);
        let parameters = ListParams::default().fields(&selector).match_any();
        let list = async |pods: Api<Pod>| {
            let call = ApiCall::new("list", "pods", None);
            call.run(pods.list(&parameters)).await
        };
        let pods = match list(Api::all(api.kube.clone())).await {
            Err(Error::Forbidden { .. }) => {
                list(Api::namespaced(api.kube.clone(), &namespace)).await
            }
            listed => listed,
        };
        let pod = pods.ok()?.into_iter().find(|pod| owns(pod, address))?;
        let name = format!("{}/{}", pod.namespace()?, pod.name_any());
        Some((address.clone(), name))
    };
    let clients = report.clients.rows.iter().take(CLIENTS_NAMED_MAX);
    let found = join_all(clients.map(|row| find(&row.name))).await;
    found.into_iter().flatten().collect()
}

/// Whether `address` identifies `pod`. A finished pod keeps an address that another may have by now,
/// and pods on the host's network all share one.
fn owns(pod: &Pod, address: &str) -> bool {
    let is_on_host = pod
        .spec
        .as_ref()
        .is_some_and(|spec| spec.host_network == Some(true));
    pod.status.as_ref().is_some_and(|status| {
        let is_running = status.phase.as_deref() == Some("Running");
        is_running && !is_on_host && status.pod_ip.as_deref() == Some(address)
    })
}
