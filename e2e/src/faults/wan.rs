//! The wide-area link to a remote zone or site: its delay, partitions and traffic.
//!
//! The harness's own clients do not use the link, so a test can observe both sides of a partition.

use std::time::Duration;

use serde_json::Value;

use super::delay::{Delay, delay_matching};
use super::guard::FaultGuard;
use super::packets::add_table;
use crate::cluster::layout::{API_PORT, HOSTS, HostName, Layout};
use crate::command::line;
use crate::error::{Error, Result};

/// The traffic between one network namespace's `eth0` and the home location.
pub struct WanLink {
    namespace: String,
    /// The addresses at home, each with a TCP port if only that one is across the link.
    home: Vec<(String, Option<u16>)>,
}

impl WanLink {
    /// The link between one host and the rest of its cluster: the other hosts, their pods and the
    /// API server.
    pub fn to_zone(layout: Layout, remote: HostName) -> Self {
        let others = HOSTS.into_iter().filter(|host| *host != remote);
        let others = others.flat_map(|host| [layout.host_address(host), layout.pod_subnet(host)]);
        let api = (layout.control_address(), Some(API_PORT));
        Self {
            namespace: layout.node_name(remote),
            home: others.map(|network| (network, None)).chain([api]).collect(),
        }
    }

    /// The link between two clusters that [`crate::cluster::network::connect`] has connected.
    pub fn to_site(home: Layout, remote: Layout) -> Self {
        Self {
            namespace: remote.router(),
            home: vec![(home.whole_subnet(), None)],
        }
    }

    /// Delays every packet by `one_way`, in both directions.
    pub async fn delay(&self, one_way: Duration) -> Result<FaultGuard> {
        let mut rules = Vec::new();
        for (network, port) in &self.home {
            let port =
                |side| port.map_or_else(String::new, |port| format!(" -p tcp --{side} {port}"));
            let from = port("sport");
            let to = port("dport");
            rules.push(format!("PREROUTING -t raw -i eth0 -s {network}{from}"));
            // After NAT has replaced a Service's address.
            rules.push(format!("POSTROUTING -t mangle -o eth0 -d {network}{to}"));
        }
        let delay = Delay {
            min: one_way,
            max: one_way,
        };
        delay_matching(&self.namespace, &rules, delay).await
    }

    /// Drops every packet, in both directions.
    pub async fn partition(&self) -> Result<FaultGuard> {
        let tables = self.add_tables("drop").await?;
        Ok(FaultGuard::new(move || drop(tables)))
    }

    /// Starts counting the bytes that cross the link, in both directions.
    pub async fn meter(&self) -> Result<TrafficMeter> {
        Ok(TrafficMeter {
            namespace: self.namespace.clone(),
            tables: self.add_tables("counter").await?,
        })
    }

    /// Applies an nftables action to the link's packets, with one table for each direction.
    async fn add_tables(&self, action: &str) -> Result<Vec<(String, FaultGuard)>> {
        let mut tables = Vec::new();
        for (hook, address, side) in [
            ("prerouting", "iifname eth0 ip saddr", "sport"),
            ("postrouting", "oifname eth0 ip daddr", "dport"),
        ] {
            let rule = |(network, port): &(String, Option<u16>)| {
                let port = port.map_or_else(String::new, |port| format!("tcp {side} {port}"));
                format!("{address} {network} {port} {action}")
            };
            let rules: Vec<String> = self.home.iter().map(rule).collect();
            tables.push(add_table(&self.namespace, hook, &rules).await?);
        }
        Ok(tables)
    }
}

/// Counts the bytes that cross a [`WanLink`].
pub struct TrafficMeter {
    namespace: String,
    tables: Vec<(String, FaultGuard)>,
}

impl TrafficMeter {
    /// The bytes so far, including IP and TCP headers.
    pub async fn bytes(&self) -> Result<u64> {
        let namespace = &self.namespace;
        let mut total = 0;
        for (table, _) in &self.tables {
            let list = format!("ip netns exec {namespace} nft --json list table inet {table}");
            let listed: Value = serde_json::from_str(&line(&list).await?)?;
            let items = listed["nftables"].as_array().into_iter().flatten();
            total += items
                .filter_map(|item| item["rule"]["expr"].as_array())
                .flatten()
                .filter_map(|expression| expression["counter"]["bytes"].as_u64())
                .reduce(|sum, bytes| sum + bytes)
                .ok_or_else(|| Error::Unexpected(format!("no counter in {listed}")))?;
        }
        Ok(total)
    }
}
