//! Network faults: partitions of hosts or pods, in one or both directions, and packet loss.

use std::net::Ipv4Addr;
use std::sync::atomic::{AtomicU32, Ordering};

use k8s_openapi::api::core::v1::Pod;

use super::guard::FaultGuard;
use super::locate::{host_of, init_pid};
use crate::cluster::Cluster;
use crate::cluster::host::Host;
use crate::cluster::layout::HostName;
use crate::command::{line, run};
use crate::error::{Error, Result};
use crate::kubernetes::pod_address;

/// The name prefix of the nftables tables that faults create.
const TABLE: &str = "fault";
/// Runs before connection tracking and NAT, so that no packet bypasses the filter.
const HOOK_PRIORITY: &str = "-400";

static NEXT_TABLE: AtomicU32 = AtomicU32::new(1);

/// A direction of traffic on a host's link.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Direction {
    /// Packets to the host.
    Incoming,
    /// Packets from the host.
    Outgoing,
}

/// Drops all packets on a host's link in one direction.
pub async fn partition_one_way(
    cluster: &Cluster,
    name: HostName,
    direction: Direction,
) -> Result<FaultGuard> {
    let (hook, rule) = match direction {
        Direction::Incoming => ("prerouting", "iifname eth0 drop"),
        Direction::Outgoing => ("postrouting", "oifname eth0 drop"),
    };
    drop_packets(cluster, name, hook, &[rule.to_owned()]).await
}

/// Drops packets from one pod to another, at the receiver's host. The reverse direction stays open.
pub async fn drop_pod_traffic(cluster: &Cluster, from: &Pod, to: &Pod) -> Result<FaultGuard> {
    let host = host_of(cluster, to)?;
    let rule = format!(
        "ip saddr {} ip daddr {} drop",
        pod_address(from)?,
        pod_address(to)?
    );
    drop_packets(cluster, host.name, "prerouting", &[rule]).await
}

/// Partitions two pods from each other in both directions. Both stay reachable for other pods.
pub async fn partition_pods(cluster: &Cluster, one: &Pod, other: &Pod) -> Result<[FaultGuard; 2]> {
    Ok([
        drop_pod_traffic(cluster, one, other).await?,
        drop_pod_traffic(cluster, other, one).await?,
    ])
}

/// Partitions one pod from each of `others`.
pub async fn isolate(cluster: &Cluster, one: &Pod, others: &[Pod]) -> Result<Vec<FaultGuard>> {
    let mut partitions = Vec::new();
    for other in others {
        partitions.extend(partition_pods(cluster, one, other).await?);
    }
    Ok(partitions)
}

/// Partitions two hosts and their pods from each other. Both stay reachable for everything else.
pub async fn partition_hosts(cluster: &Cluster, one: Host, other: Host) -> Result<[FaultGuard; 2]> {
    let drop_from = async |from: Host, at: Host| {
        let address = cluster.layout.host_address(from.name);
        let pods = cluster.layout.pod_subnet(from.name);
        let rule = format!("iifname eth0 ip saddr {{ {address}, {pods} }} drop");
        drop_packets(cluster, at.name, "prerouting", &[rule]).await
    };
    Ok([drop_from(one, other).await?, drop_from(other, one).await?])
}

/// Drops the DNS queries of a host's pods.
pub async fn block_dns(cluster: &Cluster, name: HostName) -> Result<FaultGuard> {
    let rule = "meta l4proto { tcp, udp } th dport 53 drop".to_owned();
    drop_packets(cluster, name, "prerouting", &[rule]).await
}

/// Drops packets from other hosts to a node's client port.
pub async fn partition_clients(cluster: &Cluster, node: &Pod, port: u16) -> Result<FaultGuard> {
    let host = host_of(cluster, node)?;
    let address = pod_address(node)?;
    let rule = format!("iifname eth0 ip daddr {address} tcp dport {port} drop");
    drop_packets(cluster, host.name, "prerouting", &[rule]).await
}

/// Drops the packets between a host's pods and `addresses`.
pub async fn silence_addresses(
    cluster: &Cluster,
    name: HostName,
    addresses: &[Ipv4Addr],
) -> Result<FaultGuard> {
    let addresses: Vec<String> = addresses.iter().map(ToString::to_string).collect();
    let rule = |side| format!("ip {side} {{ {} }} drop", addresses.join(", "));
    drop_packets(cluster, name, "prerouting", &["saddr", "daddr"].map(rule)).await
}

/// Drops the packets of the connections that a pod now has to the API's Service, as if one load
/// balancer had lost them all. New connections work.
pub async fn silence_api_connections(cluster: &Cluster, pod: &Pod) -> Result<FaultGuard> {
    let to = cluster.layout.api_service_address();
    silence_connections(cluster, pod, &to, "").await
}

/// Drops the packets of the connections that a `relay` now has to one `port` of a `node`, as if a firewall
/// had forgotten them. New connections work.
pub async fn silence_relayed_connections(
    cluster: &Cluster,
    relay: &Pod,
    node: &Pod,
    port: u16,
) -> Result<FaultGuard> {
    silence_connections(
        cluster,
        relay,
        pod_address(node)?,
        &format!(" --orig-port-dst {port}"),
    )
    .await
}

/// `filter` has further arguments for `conntrack`.
async fn silence_connections(
    cluster: &Cluster,
    pod: &Pod,
    to: &str,
    filter: &str,
) -> Result<FaultGuard> {
    let host = host_of(cluster, pod)?;
    let from = pod_address(pod)?;
    let tracked = line(&format!(
        "ip netns exec {} conntrack --dump --proto tcp --orig-src {from} --orig-dst {to}{filter}",
        host.node()
    ))
    .await?;
    // The first port in an entry is that of the connection's original direction.
    let ports = tracked.lines().filter_map(|entry| {
        entry
            .split(' ')
            .find_map(|word| word.strip_prefix("sport="))
    });
    let ports = ports.collect::<Vec<_>>().join(", ");
    let rule = format!("ip saddr {from} ip daddr {to} tcp sport {{ {ports} }} drop");
    drop_packets(cluster, host.name, "prerouting", &[rule]).await
}

/// Drops one in `one_in` of the packets that a host receives on its link.
pub async fn lose_packets(cluster: &Cluster, name: HostName, one_in: u32) -> Result<FaultGuard> {
    let rule = format!("iifname eth0 numgen random mod {one_in} 0 drop");
    drop_packets(cluster, name, "prerouting", &[rule]).await
}

async fn drop_packets(
    cluster: &Cluster,
    name: HostName,
    hook: &str,
    rules: &[String],
) -> Result<FaultGuard> {
    let (_, guard) = add_table(&cluster.layout.node_name(name), hook, rules).await?;
    Ok(guard)
}

/// Adds an nftables table with one chain of `rules`, and returns its name.
pub(super) async fn add_table(
    namespace: &str,
    hook: &str,
    rules: &[String],
) -> Result<(String, FaultGuard)> {
    let table = format!("{TABLE}{}", NEXT_TABLE.fetch_add(1, Ordering::Relaxed));
    let chain = format!("type filter hook {hook} priority {HOOK_PRIORITY}");
    let rules = rules.join("\n");
    let text = format!("table inet {table} {{\nchain rules {{\n{chain};\n{rules}\n}}\n}}\n");
    run("ip", &["netns", "exec", namespace, "nft", &text]).await?;
    let undo = format!("ip netns exec {namespace} nft delete table inet {table}");
    let guard = FaultGuard::by_command(undo.split(' ').map(String::from).collect());
    Ok((table, guard))
}

/// Makes a host assign `address` to its next pod. The address must be free by then.
pub fn next_address(host: Host, address: &str) -> Result<()> {
    let invalid = || Error::Unexpected(format!("{address} is not a pod IP"));
    let wanted: Ipv4Addr = address.parse().map_err(|_| invalid())?;
    let before = Ipv4Addr::from(u32::from(wanted).checked_sub(1).ok_or_else(invalid)?);
    // The host-local IPAM plugin records the last assigned address here.
    let file = format!(
        "/proc/{}/root/run/cni-ipam/pods/last_reserved_ip.0",
        init_pid(host)?
    );
    std::fs::write(&file, before.to_string()).map_err(Error::file("write", file))
}

/// Deletes every nftables table that a fault created.
pub(super) async fn remove_tables(namespace: &str) -> Result<()> {
    let listed = line(&format!("ip netns exec {namespace} nft list tables inet")).await?;
    for table in listed
        .lines()
        .filter_map(|line| line.strip_prefix("table inet "))
    {
        if table.starts_with(TABLE) {
            line(&format!(
                "ip netns exec {namespace} nft delete table inet {table}"
            ))
            .await?;
        }
    }
    Ok(())
}
